//! Keeps services with their data: puts their PVCs on the node that has it, before any pod starts.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_cli::error::{CliError, Result};
use quorate_cli::json::{list, name, text};
use quorate_client::Object;
use quorate_compose::Project;
use quorate_compose::translate::{
    Application, CONTROL_PLANE_LABEL, DataGroup, MOUNT_ANNOTATION, Workload, service_label,
};
use quorate_objects::compose::{PROJECT_LABEL, SERVICE_LABEL};
use quorate_objects::pod_extensions::KEEP_IMAGE_VOLUMES;
use quorate_release::switched_directory;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::earlier::{Earlier, defines, is_live};
use super::host::Host;
use super::locate::{Adoption, Facts, Location, locate, surprises};
use super::seed::Seeder;
use crate::claims::{self, PERSISTENT_VOLUME, node_name, node_of};
use crate::deployed::{
    Deployed, POLL_INTERVAL, VOLUME, annotation, is_terminating, label, service_of,
};
use crate::error::LocateError;
use crate::nodes::{enumerate, is_loopback};
use crate::volumes::kept_by_user;

/// Annotation of a PVC that was a pod's ephemeral volume, and has kept that name.
const INHERITED_ANNOTATION: &str = "compose.quorate.dev/inherited";
/// How long the report waits for the scheduler to choose a node.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(2);

/// The cluster before `up` changes it.
pub struct State {
    /// The PVCs of the namespace, whoever owns them.
    pub claims: Vec<Object>,
    /// The project's pods.
    pub pods: Vec<Object>,
    /// None if the user may not list them.
    pub nodes: Option<Vec<Object>>,
}

impl State {
    pub async fn read(deployed: &Deployed) -> Result<Self> {
        let mut claims = deployed.list_all(VOLUME).await?;
        // Another project's pin is only a hint, which `Earlier` gives.
        claims.retain(|claim| {
            claims::pinned_path(claim).is_none()
                || label(&claim.value, PROJECT_LABEL).is_none_or(|owner| owner == deployed.project)
        });
        let nodes = deployed.list_everywhere("Node", "").await?;
        Ok(Self { claims, pods: deployed.list(&["Pod"]).await?, nodes })
    }

    pub fn nodes(&self) -> &[Object] {
        self.nodes.as_deref().unwrap_or_default()
    }

    /// Whether the cluster is on one machine, and nobody has given its nodes roles.
    pub fn is_single_machine(&self) -> bool {
        let has_role = |node: &Object| label(&node.value, CONTROL_PLANE_LABEL).is_some();
        let nodes = self.nodes();
        !nodes.is_empty() && nodes.iter().all(|node| is_loopback(node) && !has_role(node))
    }

    /// The PVCs under other names that hold anonymous volumes: those that pods have as ephemeral
    /// volumes, and those that an earlier run took over from such pods.
    pub fn inherited_claims(&self, project: &str) -> BTreeMap<(String, String), String> {
        let mut found = BTreeMap::new();
        let present = |name: &str| self.claims.iter().any(|c| c.name == name && !is_terminating(c));
        for pod in self.pods.iter().filter(|pod| !is_terminating(pod)) {
            for mount in list(&pod.value, "/spec/containers/0/volumeMounts") {
                let mut volumes = list(&pod.value, "/spec/volumes").iter();
                let claim = format!("{}-{}", pod.name, text(mount, "/name"));
                if let Some(service) = service_of(pod)
                    && volumes
                        .any(|one| one["name"] == mount["name"] && one["ephemeral"].is_object())
                    && present(&claim)
                {
                    found.insert((service.to_owned(), text(mount, "/mountPath").to_owned()), claim);
                }
            }
        }
        for claim in self.claims.iter().filter(|c| label(&c.value, PROJECT_LABEL) == Some(project))
        {
            let mount = service_of(claim).zip(annotation(&claim.value, MOUNT_ANNOTATION));
            let Some((service, target)) = mount.filter(|_| !is_terminating(claim)) else {
                continue;
            };
            let key = (service.to_owned(), target.to_owned());
            match annotation(&claim.value, INHERITED_ANNOTATION) {
                Some(_) => found.insert(key, claim.name.clone()),
                None => found.remove(&key),
            };
        }
        found
    }
}

/// What the command line says about the data.
#[derive(Default)]
pub struct Choices<'a> {
    /// `--data-node`, by service.
    pub stated: BTreeMap<String, String>,
    pub no_adopt: bool,
    pub remove_orphans: bool,
    /// The services that only get a pod of `compose run`.
    pub one_off: &'a [String],
    pub dry_run: bool,
}

/// The data of the services that one run of `up` starts.
pub struct Data<'a> {
    deployed: &'a Deployed,
    application: &'a Application,
    state: &'a State,
    groups: Vec<&'a DataGroup>,
    selected: Vec<&'a Workload>,
}

impl<'a> Data<'a> {
    pub fn new(
        deployed: &'a Deployed,
        application: &'a Application,
        selected: &[&'a Workload],
        state: &'a State,
    ) -> Self {
        let is_selected =
            |group: &&DataGroup| selected.iter().any(|w| group.services.contains(&w.service));
        let groups = application.data.iter().filter(is_selected).collect();
        Self { deployed, application, state, groups, selected: selected.to_vec() }
    }

    /// Finds each group's node and, unless it is a dry run, ties its claims to it. Changes nothing if
    /// any group has a problem.
    pub async fn secure(
        &self,
        project: &Project,
        existing: &[Object],
        choices: &Choices<'_>,
    ) -> Result<()> {
        self.check_stated(&choices.stated)?;
        let State { claims, pods, nodes } = self.state;
        for workload in &self.selected {
            super::settled::check_settled(&workload.object, claims, pods)?;
        }
        let earlier = &self.read_earlier().await?;
        let host = &if self.has_new_claims() {
            Host::survey(&project.name, &self.groups, self.state.nodes()).await
        } else {
            Host::default()
        };
        let (nodes, workloads) = (nodes.as_deref(), &self.application.workloads);
        let facts = Facts { claims, pods, nodes, existing, host, earlier, workloads, choices };
        let (mut located, mut problems) = (Vec::new(), Vec::new());
        for group in &self.groups {
            match locate(group, &facts).and_then(|found| self.check_unused(group, found)) {
                Ok(found) => located.push((group, found)),
                Err(problem) => problems.push(format!("error: {problem}")),
            }
        }
        problems.extend(self.conflicts(project, existing, choices, earlier));
        if !problems.is_empty() {
            return Err(CliError::Plain(problems.join("\n")));
        }
        for (group, found) in &located {
            let empty = group.claims().filter(|claim| {
                !facts.has_placed(claim)
                    && group.directories.values().all(|pin| pin != *claim)
                    && found.adoptions.iter().all(|one| one.claim != **claim)
            });
            let mut warnings = surprises(group, found, &self.application.data, claims);
            warnings.extend(empty.filter_map(|claim| earlier.hint(project, group, claim)));
            for warning in warnings {
                eprintln!("warning: [DATA] {warning}");
            }
        }
        for (group, found) in located.iter().filter(|_| !choices.dry_run) {
            self.inherit(group).await?;
            self.place(group, found, &facts).await?;
            let Self { deployed, application, state, .. } = *self;
            Box::pin(Seeder { deployed, application, state, group }.run(project)).await?;
        }
        Ok(())
    }

    fn has_new_claims(&self) -> bool {
        let has_data = |claim: &&Object| claims::is_placed(claim) && !is_terminating(claim);
        let mut wanted = self.groups.iter().flat_map(|group| group.claims());
        wanted.any(|name| self.state.claims.iter().filter(has_data).all(|one| one.name != *name))
    }

    /// The part of [`Self::secure`] that needs no image, so that a refused deploy builds none.
    pub async fn check_mounts(
        &self,
        project: &Project,
        existing: &[Object],
        choices: &Choices<'_>,
    ) -> Result<()> {
        let problems = self.conflicts(project, existing, choices, &self.read_pods().await?);
        if problems.is_empty() { Ok(()) } else { Err(CliError::Plain(problems.join("\n"))) }
    }

    /// An error for each service that would leave its data, or start on another's.
    fn conflicts(
        &self,
        project: &Project,
        existing: &[Object],
        choices: &Choices<'_>,
        earlier: &Earlier,
    ) -> Vec<String> {
        let stays = |service: &str| !choices.remove_orphans && !defines(project, service);
        let mut problems = Vec::new();
        for one in self.selected.iter().filter(|one| !choices.one_off.contains(&one.service)) {
            if let Some(problem) =
                existing.iter().find_map(|old| switched_directory(&old.value, &one.object))
            {
                problems.push(format!("error: {problem}"));
            }
            if !choices.stated.contains_key(&one.service)
                && let Err(problem) = earlier.check_renamed(one, stays)
            {
                problems.push(format!("error: {problem}"));
            }
        }
        problems
    }

    /// Whether a service with volumes gets its first pod.
    fn starts(&self) -> bool {
        let state = self.state;
        self.selected.iter().any(|one| {
            !list(&one.object, "/spec/template/spec/volumes").is_empty()
                && !state.pods.iter().any(|pod| is_live(pod) && service_of(pod) == Some(&one.name))
        })
    }

    async fn read_pods(&self) -> Result<Earlier> {
        let deployed = self.deployed;
        let (project, namespace) = (deployed.project.clone(), deployed.namespace.clone());
        let mut earlier = Earlier { project, namespace, ..Earlier::default() };
        if self.starts() {
            earlier.pods = deployed.pods_of_all_projects().await?;
        }
        Ok(earlier)
    }

    /// Reads beyond the project only for a service or a volume that is new.
    async fn read_earlier(&self) -> Result<Earlier> {
        let (deployed, state, starts) = (self.deployed, self.state, self.starts());
        let mut earlier = self.read_pods().await?;
        if self.has_new_claims() {
            let claims = deployed.list_everywhere(VOLUME, PROJECT_LABEL).await?;
            let volumes = deployed.list_everywhere(PERSISTENT_VOLUME, "").await?;
            if claims.is_none() || volumes.is_none() {
                eprintln!(
                    "warning: [DATA] you may not list all PVCs and PVs, so data outside this namespace \
                     is not found; if there is some, ask an administrator to run this command"
                );
            }
            earlier.claims = claims.unwrap_or_else(|| state.claims.clone());
            earlier.volumes = volumes.iter().flatten().filter_map(|one| one.typed().ok()).collect();
        } else if starts && state.claims.iter().any(|claim| claims::pinned_path(claim).is_some()) {
            let volumes = deployed.list_everywhere(PERSISTENT_VOLUME, "").await?;
            earlier.volumes = volumes.iter().flatten().filter_map(|one| one.typed().ok()).collect();
        }
        Ok(earlier)
    }

    fn check_stated(&self, stated: &BTreeMap<String, String>) -> Result<()> {
        let nodes = self.state.nodes.as_ref();
        for (service, node) in stated {
            let problem = if !self.groups.iter().any(|group| group.services.contains(service)) {
                format!(
                    "this command starts no service {service} that has a volume or a writable bind mount"
                )
            } else if nodes.is_some_and(|all| all.iter().all(|n| n.name != *node)) {
                format!("there is no node {node}; see `quorate get nodes`")
            } else {
                continue;
            };
            return Err(CliError::local(format!("--data-node {service}={node}: {problem}")));
        }
        Ok(())
    }

    /// A pin can be replaced only once no pod on its node lists it.
    fn check_unused<'f>(
        &self,
        group: &DataGroup,
        found: Location<'f>,
    ) -> Result<Location<'f>, LocateError> {
        let placed: Vec<&Object> =
            self.state.pods.iter().filter(|p| !node_name(p).is_empty()).collect();
        if found.overruled.iter().all(|pin| kept_by_user(&placed, &pin.name).is_none()) {
            return Ok(found);
        }
        let services = Vec::from_iter(group.services.iter().map(String::as_str)).join(" ");
        Err(LocateError::UsedByPods { services })
    }

    /// Frees the ephemeral volumes that the group keeps from their pods.
    async fn inherit(&self, group: &DataGroup) -> Result<()> {
        for volume in &group.anonymous {
            let claim = self.state.claims.iter().find(|claim| claim.name == volume.claim);
            if claim.is_some_and(|claim| annotation(&claim.value, MOUNT_ANNOTATION).is_none()) {
                let patch = json!({"metadata": {
                    "ownerReferences": null,
                    "labels": {PROJECT_LABEL: self.deployed.project, SERVICE_LABEL: service_label(&volume.service)},
                    "annotations": {MOUNT_ANNOTATION: volume.target, INHERITED_ANNOTATION: "true"},
                }});
                self.deployed.patch(VOLUME, &volume.claim, &patch).await?;
            }
        }
        Ok(())
    }

    async fn place(
        &self,
        group: &DataGroup,
        found: &Location<'_>,
        facts: &Facts<'_>,
    ) -> Result<()> {
        let Some(node) = &found.node else { return Ok(()) };
        // An interrupted `down -v` may have left claims half deleted.
        let own = facts.claims.iter().filter(|one| group.claims().any(|name| *name == one.name));
        for claim in found.overruled.iter().copied().chain(own.filter(|one| is_terminating(one))) {
            self.deployed.delete(claim).await?;
            self.deployed.wait_until_gone(claim).await?;
        }
        let is_open = |claim: &&String| {
            !facts.has_placed(claim) || found.overruled.iter().any(|pin| pin.name == **claim)
        };
        for claim in group.claims().filter(is_open) {
            let mut objects = self.application.objects();
            let Some(wanted) = objects.find(|one| one["kind"] == VOLUME && name(one) == claim)
            else {
                continue;
            };
            let Some(Adoption { volume, from, .. }) =
                found.adoptions.iter().find(|one| one.claim == *claim)
            else {
                claims::place(self.deployed, wanted, node).await?;
                continue;
            };
            if let Some(pod) = from {
                let patch = json!({"metadata": {"annotations": {KEEP_IMAGE_VOLUMES: "true"}}});
                self.deployed.patch("Pod", &pod.name, &patch).await?;
            }
            claims::adopt(self.deployed, wanted, volume, node).await?;
            eprintln!("Adopted the Docker volume {volume} on node {node} as {claim}.");
        }
        Ok(())
    }

    /// Prints which node has each group's data. It is only a report, so it ignores failures.
    pub async fn report(&self) {
        let deadline = Instant::now() + PLACEMENT_TIMEOUT;
        let mut pending = self.groups.clone();
        while !pending.is_empty() {
            let Ok(claims) = self.deployed.list(&[VOLUME]).await else { return };
            pending.retain(|group| {
                let own = || claims.iter().filter(|claim| group.claims().any(|c| *c == claim.name));
                if let Some(node) = own().find_map(node_of) {
                    eprintln!("{}", describe(group, node));
                }
                !own().any(claims::is_placed)
            });
            if pending.is_empty() || Instant::now() >= deadline {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

fn describe(group: &DataGroup, node: &str) -> String {
    let directories = group.directories.keys().map(|path| path.display().to_string());
    let volumes = group.volumes.iter().map(|volume| format!("volume {}", volume.claim));
    let anonymous =
        group.anonymous.iter().map(|one| format!("the anonymous volume at {}", one.target));
    let all: Vec<String> = directories.chain(volumes).chain(anonymous).collect();
    format!(
        "Node {node} has the data of {}: {}",
        enumerate(group.services.iter().map(String::as_str)),
        enumerate(all.iter().map(String::as_str))
    )
}
