//! The `compose stop`, `start` and `restart` commands. They act on the stored workloads, and take
//! only the `depends_on` conditions from the Compose file.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use quorate_cli::context::Context;
use quorate_cli::error::{CliError, Result};
use quorate_cli::output::progress::Progress;
use quorate_client::Object;
use quorate_compose::Project;
use quorate_objects::duration;
use quorate_objects::own::release::{Action, Dependency, Goal, Service, Spec, WaitFor};
use quorate_release::stopped;

use super::claims;
use super::deployed::{
    Deployed, VOLUME, WORKLOAD_KINDS, check_services, has_ended, is_among, is_workload,
    service_name, service_of,
};
use super::project::ProjectArgs;
use super::releases::{self, history};
use super::shutdown::{dependencies, wait_for_pods, waves};
use super::up::{Earlier, WaitTimeout};

/// Arguments of `quorate compose stop`.
#[derive(Args, Debug)]
pub struct Stop {
    /// Stop only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// How long containers get to shut down [default: their stop_grace_period]
    #[arg(long, short, value_name = "DURATION", value_parser = duration::parse)]
    timeout: Option<Duration>,
}

/// Arguments of `quorate compose start`.
#[derive(Args, Debug)]
pub struct Start {
    /// Start only these services and their dependencies
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    #[command(flatten)]
    wait: Wait,
}

/// Arguments of `quorate compose restart`.
#[derive(Args, Debug)]
pub struct Restart {
    /// Restart only these services, and those that depend on them with `restart: true`
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Do not restart the services that depend on the named ones
    #[arg(long)]
    no_deps: bool,
    #[command(flatten)]
    wait: Wait,
}

#[derive(Args, Debug)]
struct Wait {
    /// Wait until the services are healthy, not only until their containers have started
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    timeout: WaitTimeout,
}

/// A project in the cluster.
struct Found {
    deployed: Deployed,
    /// None if it is given by its name alone.
    project: Option<Project>,
    objects: Vec<Object>,
}

impl Found {
    async fn read(context: &Context, args: &ProjectArgs, services: &[String]) -> Result<Self> {
        let (name, project) = args.name_and_project(services)?;
        let deployed = Deployed::new(context, &name)?;
        history::wait_until_idle(&deployed).await?;
        let objects = deployed.list(&[&WORKLOAD_KINDS[..], &[VOLUME]].concat()).await?;
        check_services(&objects, services)?;
        Ok(Self { deployed, project, objects })
    }

    fn workloads(&self) -> impl Iterator<Item = &Object> {
        self.objects.iter().filter(|object| is_workload(object))
    }

    /// The workloads of the named services, or of all enabled ones, and of those that `pulls_in`
    /// links to one of them.
    fn select(
        &self,
        services: &[String],
        pulls_in: impl Fn(&Object, &Object) -> bool,
    ) -> Vec<&Object> {
        let is_enabled = |one: &Object| {
            self.project.as_ref().is_none_or(|file| file.services.contains_key(service_name(one)))
        };
        let (mut selected, mut rest): (Vec<&Object>, Vec<&Object>) =
            self.workloads().partition(|one| is_among(one, services) && is_enabled(one));
        while let Some(index) =
            rest.iter().position(|other| selected.iter().any(|one| pulls_in(one, other)))
        {
            selected.push(rest.remove(index));
        }
        selected
    }

    /// The file's entry in `depends_on`.
    fn link(&self, from: &Object, to: &str) -> Option<&quorate_compose::model::Dependency> {
        self.project.as_ref()?.services.get(service_name(from))?.depends_on.get(to)
    }

    /// As in Docker Compose, `restart` does not start what the user has stopped and not named.
    fn warn_of_stopped_dependencies(&self, selected: &[&Object]) {
        let left_out = self.workloads().filter(|one| selected.iter().all(|it| it.uid != one.uid));
        for name in left_out.filter(|one| stopped::is_stopped(&one.value)).map(service_name) {
            let needs = |one: &&&Object| dependencies(one).any(|service| service == name);
            if let Some(dependent) = selected.iter().find(needs) {
                eprintln!(
                    "warning: {} depends on {name}, which stays stopped; run `quorate compose start \
                     {name}`",
                    service_name(dependent)
                );
            }
        }
    }

    /// A stored workload as the engine needs it.
    fn describe(&self, stored: &Object, action: Action) -> Service {
        let dependency = |service: &str| {
            let link = self.link(stored, service);
            let wait_for = link.map_or(WaitFor::Started, |link| link.condition);
            let required = link.is_none_or(|link| link.required);
            Dependency { service: service.to_owned(), wait_for, required }
        };
        Service {
            name: service_name(stored).to_owned(),
            workload: stored.value.clone(),
            dependencies: dependencies(stored).map(dependency).collect(),
            action,
            ..Service::default()
        }
    }

    /// Stops the workloads at once, and waits until their pods are gone.
    async fn stop(
        &self,
        workloads: &[&Object],
        timeout: Option<Duration>,
        progress: &mut Progress,
    ) -> Result<()> {
        for workload in workloads {
            if let Some(patch) = stopped::stop(&workload.value) {
                self.deployed.patch(&workload.kind, &workload.name, &patch).await?;
            }
        }
        let labels: BTreeSet<&str> = workloads.iter().filter_map(|one| service_of(one)).collect();
        let runs =
            |pod: &Object| !has_ended(pod) && service_of(pod).is_some_and(|l| labels.contains(l));
        wait_for_pods(&self.deployed, runs, timeout, progress).await
    }

    async fn check_data(&self, workloads: &[&Object]) -> Result<()> {
        if !workloads.iter().any(|one| stopped::is_stopped(&one.value)) {
            return Ok(());
        }
        let deployed = &self.deployed;
        let (project, namespace) = (deployed.project.clone(), deployed.namespace.clone());
        let pods = Box::pin(deployed.pods_of_all_projects()).await?;
        let earlier = Earlier { project, namespace, pods, ..Earlier::default() };
        let checked = workloads.iter().try_for_each(|one| earlier.check_resumed(one));
        checked.map_err(|error| CliError::local(error.to_string()))
    }

    /// Starts or restarts the workloads in the order of their dependencies. `named` are the user's.
    async fn start(
        &self,
        mut workloads: Vec<&Object>,
        named: &[String],
        action: Action,
        wait: &Wait,
    ) -> Result<()> {
        if self.workloads().next().is_none() {
            self.deployed.report_absence().await;
            return Err(CliError::local("nothing is deployed; run `quorate compose up`"));
        }
        let finished = workloads.iter().filter(|one| stopped::is_finished(&one.value));
        let mut finished = finished.map(|one| service_name(one));
        if let Some(name) = finished.find(|name| named.iter().any(|one| one == name)) {
            return Err(CliError::local(format!(
                "the one-off service {name} has finished; `quorate compose up --force-recreate \
                 {name}` runs it again"
            )));
        }
        workloads.retain(|one| !stopped::is_finished(&one.value));
        self.check_data(&workloads).await?;
        if action == Action::Restart {
            // A Job gets new pods when it is resumed.
            let jobs: Vec<&Object> =
                workloads.iter().copied().filter(|w| w.kind == "Job").collect();
            self.stop(&jobs, None, &mut Progress::new()).await?;
        }
        let spec = Spec {
            project: self.deployed.project.clone(),
            services: workloads.iter().map(|one| self.describe(one, action)).collect(),
            goal: if wait.wait { Goal::Healthy } else { Goal::Started },
            timeout_seconds: Some(wait.timeout.seconds()),
            ..Spec::default()
        };
        Box::pin(releases::start(&self.deployed, &spec)).await
    }
}

impl Stop {
    pub async fn run(self, context: &Context, args: &ProjectArgs) -> Result<()> {
        let found = Found::read(context, args, &self.services).await?;
        if found.workloads().next().is_none() {
            found.deployed.report_absence().await;
        }
        claims::pin_running(&found.deployed, &found.objects).await?;
        let mut progress = Progress::new();
        for mut wave in waves(found.select(&self.services, |_, _| false)) {
            wave.retain(|one| !stopped::is_finished(&one.value));
            found.stop(&wave, self.timeout, &mut progress).await?;
            wave.iter().for_each(|one| progress.step(&format!("{} stopped", service_name(one))));
        }
        Ok(())
    }
}

impl Start {
    pub async fn run(self, context: &Context, args: &ProjectArgs) -> Result<()> {
        let found = Found::read(context, args, &self.services).await?;
        let needs = |one: &Object, other: &Object| {
            dependencies(one).any(|service| service == service_name(other))
        };
        let workloads = found.select(&self.services, needs);
        found.start(workloads, &self.services, Action::Start, &self.wait).await
    }
}

impl Restart {
    pub async fn run(self, context: &Context, args: &ProjectArgs) -> Result<()> {
        let found = Found::read(context, args, &self.services).await?;
        claims::pin_running(&found.deployed, &found.objects).await?;
        let restarts = |one: &Object, other: &Object| {
            let link = found.link(other, service_name(one));
            !self.no_deps
                && !stopped::is_stopped(&other.value)
                && link.is_some_and(|link| link.restart)
        };
        let workloads = found.select(&self.services, restarts);
        let (volumes, pods) =
            (found.deployed.list_all(VOLUME).await?, found.deployed.list(&["Pod"]).await?);
        for workload in &workloads {
            crate::up::settled::check_settled(&workload.value, &volumes, &pods)?;
        }
        found.warn_of_stopped_dependencies(&workloads);
        found.start(workloads, &self.services, Action::Restart, &self.wait).await
    }
}
