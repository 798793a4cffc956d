//! The `compose down` command: deletes a project's objects, dependents first.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use quorate_cli::context::Context;
use quorate_cli::error::{CliError, Result};
use quorate_cli::output::print;
use quorate_cli::output::progress::Progress;
use quorate_client::Object;
use quorate_compose::Project;
use quorate_compose::translate::service_label;
use quorate_objects::compose::{PROJECT_LABEL, SERVICE_LABEL};
use quorate_objects::duration;
use tokio::time::{Instant, sleep};

use super::claims;
use super::deployed::{
    Deployed, KINDS, POLL_INTERVAL, VOLUME, check_services, has_owner, is_terminating, is_workload,
    label, one_off_of, reference, service_name, service_of,
};
use super::project::ProjectArgs;
use super::releases::history::{History, wait_until_idle};
use super::shutdown::{self, REMOVAL_TIMEOUT, waves};
use super::volumes::{self, Kept};

/// Arguments of `quorate compose down`.
#[derive(Args, Debug, Default)]
pub struct Down {
    /// Delete only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Also delete the named and anonymous volumes and their data
    #[arg(long, short)]
    volumes: bool,
    /// Also delete the project's services, and with -v its volumes, that the Compose file does not define
    #[arg(long)]
    remove_orphans: bool,
    /// How long containers get to shut down [default: their stop_grace_period]
    #[arg(long, short, value_name = "DURATION", value_parser = duration::parse)]
    timeout: Option<Duration>,
}

/// What `down` deletes, in this order, and what it leaves.
#[derive(Debug, Default)]
struct Plan<'a> {
    /// No workload depends on one of an earlier wave.
    waves: Vec<Vec<&'a Object>>,
    history: History,
    supporting: Vec<&'a Object>,
    volumes: Vec<&'a Object>,
    kept_workloads: Vec<&'a Object>,
    kept_volumes: Vec<(&'a Object, Kept)>,
}

impl<'a> Plan<'a> {
    fn deleted(&self) -> impl Iterator<Item = &'a Object> {
        self.waves.iter().flatten().chain(&self.supporting).chain(&self.volumes).copied()
    }
}

/// `delete -f` of Compose files.
pub async fn delete(context: &Context, args: &ProjectArgs, dry_run: bool) -> Result<()> {
    let project = args.load(&[])?;
    let deployed = Deployed::new(context, &project.name)?;
    let history = wait_until_idle(&deployed).await?;
    let objects = deployed.list(&KINDS).await?;
    let down = Down::default();
    let mut plan = down.plan(Some(&project), &objects, &[]);
    down.plan_history(&mut plan, history, &objects);
    if !dry_run {
        claims::pin_running(&deployed, &objects).await?;
        down.delete_one_offs(&deployed, Some(&project)).await?;
        down.execute(&deployed, &plan).await?;
    }
    let suffix = if dry_run { " (dry run)" } else { "" };
    for object in plan.deleted() {
        print::line(&format!("{} deleted{suffix}", reference(&object.value)))?;
    }
    down.report_rest(&deployed, Some(&project), &plan).await;
    Ok(())
}

impl Down {
    pub async fn run(self, context: &Context, args: &ProjectArgs) -> Result<()> {
        let (name, project) = args.name_and_project(&self.services)?;
        let deployed = Deployed::new(context, &name)?;
        let history = wait_until_idle(&deployed).await?;
        let objects = deployed.list(&KINDS).await?;
        if project.is_none() {
            check_services(&objects, &self.services)?;
        }
        claims::pin_running(&deployed, &objects).await?;
        self.delete_one_offs(&deployed, project.as_ref()).await?;
        let pods = if self.volumes { deployed.list_all("Pod").await? } else { Vec::new() };
        let mut plan = self.plan(project.as_ref(), &objects, &pods);
        self.plan_history(&mut plan, history, &objects);
        self.execute(&deployed, &plan).await?;
        self.report_rest(&deployed, project.as_ref(), &plan).await;
        Ok(())
    }

    /// Whether the service with this label goes.
    fn removes(&self, project: Option<&Project>, label: &str) -> bool {
        let is_it = |name: &String| service_label(name) == label;
        match project.filter(|project| !project.services.keys().any(is_it)) {
            Some(project) => self.remove_orphans && !project.disabled_services.keys().any(is_it),
            None => self.services.is_empty() || self.services.iter().any(is_it),
        }
    }

    /// `pods` are those of the whole namespace, which matter only for volumes.
    fn plan<'a>(
        &self,
        project: Option<&Project>,
        objects: &'a [Object],
        pods: &[Object],
    ) -> Plan<'a> {
        let goes = |object: &Object| service_of(object).map(|label| self.removes(project, label));
        let mut plan = Plan::default();
        let (workloads, kept): (Vec<&Object>, Vec<&Object>) = objects
            .iter()
            .filter(|object| is_workload(object))
            .partition(|object| goes(object).unwrap_or(self.services.is_empty()));
        let staying = pods.iter().filter(|pod| !workloads.iter().any(|one| is_pod_of(pod, one)));
        let users: Vec<&Object> = kept.iter().copied().chain(staying).collect();
        for object in objects.iter().filter(|object| !is_workload(object) && !has_owner(object)) {
            if object.kind != VOLUME {
                // What the services share goes with the last of them.
                if goes(object).unwrap_or(kept.is_empty()) {
                    plan.supporting.push(object);
                }
                continue;
            }
            let is_mounted = workloads.iter().any(|one| volumes::mounts(one, &object.name));
            if !goes(object).unwrap_or(self.services.is_empty() || is_mounted) {
                continue;
            }
            match self.keeps(project, object, &users) {
                Some(why) => plan.kept_volumes.push((object, why)),
                None => plan.volumes.push(object),
            }
        }
        Plan { waves: waves(workloads), kept_workloads: kept, ..plan }
    }

    /// The releases go with the whole project, and so do their Secrets and ConfigMaps, also those of
    /// services that were removed earlier. Otherwise they keep what they name.
    fn plan_history<'a>(&self, plan: &mut Plan<'a>, history: History, objects: &'a [Object]) {
        plan.supporting.retain(|object| !history.names(object));
        if self.services.is_empty() && plan.kept_workloads.is_empty() {
            plan.supporting.extend(objects.iter().filter(|object| history.names(object)));
            plan.history = history;
        }
    }

    /// Why this claim stays, if it does. `users` are the workloads and pods that stay.
    fn keeps(&self, project: Option<&Project>, claim: &Object, users: &[&Object]) -> Option<Kept> {
        if let Some(pin) = volumes::kept_as_pin(claim) {
            return Some(pin);
        }
        if !self.volumes {
            return Some(Kept::NotRequested);
        }
        // Only a named volume has a definition in the file.
        let is_named = service_of(claim).is_none() && claims::pinned_path(claim).is_none();
        project
            .filter(|_| is_named)
            .and_then(|project| volumes::kept_by_file(project, &claim.name))
            .filter(|why| !(self.remove_orphans && *why == Kept::Orphan))
            .or_else(|| volumes::kept_by_user(users, &claim.name))
    }

    async fn execute(&self, deployed: &Deployed, plan: &Plan<'_>) -> Result<()> {
        let mut progress = Progress::new();
        for wave in &plan.waves {
            for workload in wave {
                deployed.delete(workload).await?;
            }
            let labels = wave.iter().filter_map(|workload| service_of(workload)).collect();
            self.wait_for_pods(deployed, &labels, &mut progress).await?;
            for workload in wave {
                progress.step(&format!("{} removed", service_name(workload)));
            }
        }
        // An interrupted `down` may have left pods, whose NetworkPolicies must outlast them.
        let labels = plan.supporting.iter().filter_map(|object| service_of(object)).collect();
        self.wait_for_pods(deployed, &labels, &mut progress).await?;
        // A role may allow reading them, but not deleting.
        if let Err(error) = plan.history.delete(deployed).await {
            progress.note(&format!("warning: the releases stay: {}", error.message()));
        }
        for object in plan.supporting.iter().chain(&plan.volumes) {
            deployed.delete(object).await?;
        }
        let deadline = Instant::now() + REMOVAL_TIMEOUT;
        for volume in &plan.volumes {
            while deployed.refresh(volume).await?.is_some() {
                if Instant::now() >= deadline {
                    return Err(CliError::local(format!(
                        "volume {0} is still in use; it is deleted once no pod mounts it. See \
                         `quorate describe -n {1} pvc {0}`",
                        volume.name, deployed.namespace
                    )));
                }
                progress.waiting(&format!("deleting volume {}", volume.name));
                sleep(POLL_INTERVAL).await;
            }
            progress.step(&format!("volume {} deleted", volume.name));
            if let Some(rest) = claims::release_adopted(deployed, volume).await {
                progress.note(&rest);
            }
        }
        deployed.delete_probes(Duration::ZERO).await
    }

    /// Waits until the services with these labels have no pods.
    async fn wait_for_pods(
        &self,
        deployed: &Deployed,
        labels: &BTreeSet<&str>,
        progress: &mut Progress,
    ) -> Result<()> {
        let is_replica =
            |pod: &Object| has_owner(pod) && service_of(pod).is_some_and(|l| labels.contains(l));
        shutdown::wait_for_pods(deployed, is_replica, self.timeout, progress).await
    }

    /// Deletes the pods that `compose run` has left for the services that go.
    async fn delete_one_offs(&self, deployed: &Deployed, project: Option<&Project>) -> Result<()> {
        let mut pods = deployed.list(&["Pod"]).await?;
        pods.retain(|pod| one_off_of(pod).is_some_and(|label| self.removes(project, label)));
        if pods.is_empty() {
            return Ok(());
        }
        for pod in &pods {
            deployed.delete(pod).await?;
        }
        let mut progress = Progress::new();
        let is_deleted = |pod: &Object| pods.iter().any(|one| one.uid == pod.uid);
        shutdown::wait_for_pods(deployed, is_deleted, self.timeout, &mut progress).await?;
        pods.iter().for_each(|pod| progress.step(&format!("{} removed", pod.name)));
        Ok(())
    }

    async fn report_rest(&self, deployed: &Deployed, project: Option<&Project>, plan: &Plan<'_>) {
        if plan.deleted().next().is_none() && plan.kept_workloads.is_empty() {
            deployed.report_absence().await;
        }
        if let Some(project) = project.filter(|_| self.services.is_empty()) {
            for name in plan.kept_workloads.iter().map(|workload| service_name(workload)) {
                let why = if project.disabled_services.contains_key(name) {
                    "whose profile is not enabled; --profile '*' includes it"
                } else {
                    "which the file does not define; --remove-orphans deletes it"
                };
                eprintln!("Kept {name}, {why}.");
            }
        }
        for (volume, why) in &plan.kept_volumes {
            let name = &volume.name;
            if is_terminating(volume) {
                eprintln!("Volume {name} was deleted earlier, and goes with its last pod.");
            } else {
                eprintln!("Kept volume {name}: {why}.");
            }
        }
    }
}

fn is_pod_of(pod: &Object, workload: &Object) -> bool {
    let same = |key| label(&pod.value, key) == label(&workload.value, key);
    has_owner(pod) && same(PROJECT_LABEL) && same(SERVICE_LABEL)
}

#[cfg(test)]
#[path = "down_test.rs"]
mod tests;
