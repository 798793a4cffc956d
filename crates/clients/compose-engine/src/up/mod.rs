//! The `compose up` command: readies a project's images and data, and deploys it as a release.

mod changes;
mod checkout;
mod data;
mod earlier;
mod environment;
mod host;
pub mod hosts;
mod image_choice;
mod image_config;
mod image_origin;
mod image_review;
mod image_source;
mod image_volumes;
mod images;
mod locate;
mod plan;
mod probe;
mod query;
mod seed;
pub mod settled;
mod urls;

use std::time::Duration;

use clap::Args;
use quorate_cli::context::Context;
use quorate_cli::error::Result;
use quorate_cli::output::print;
use quorate_compose::Project;
use quorate_compose::translate::{Workload, service_label, spec_of};
use quorate_objects::duration;
use quorate_objects::own::release::{Action, Goal, Spec};
use quorate_release::{diff, expect_claims, kept_orphans};

pub use self::changes::Changes;
pub use self::checkout::keep_directories;
pub use self::data::{Choices, Data, State};
pub use self::earlier::Earlier;
pub use self::image_source::Policy;
pub use self::images::ImageFlags;
pub use self::plan::{Plan, Request};
pub use self::probe::{CONCURRENT_PROBES, Prober};
use super::deployed::{Deployed, VOLUME};
use super::project::ProjectArgs;
use crate::releases::{self, commit, preview};

const DEFAULT_WAIT_TIMEOUT: Duration = Duration::from_secs(300);
/// Used in place of a timeout of 0, so that nothing waits forever.
const MAX_WAIT_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// The flag that limits a command's waits.
#[derive(Args, Clone, Copy, Debug, Default)]
pub struct WaitTimeout {
    /// How long to wait for images, dependencies and services; 0 means 24 hours [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    wait_timeout: Option<Duration>,
}

impl WaitTimeout {
    pub fn get(self) -> Duration {
        match self.wait_timeout {
            None => DEFAULT_WAIT_TIMEOUT,
            Some(Duration::ZERO) => MAX_WAIT_TIMEOUT,
            Some(limit) => limit.min(MAX_WAIT_TIMEOUT),
        }
    }

    pub fn seconds(self) -> u32 {
        u32::try_from(self.get().as_secs().max(1)).unwrap_or(u32::MAX)
    }
}

/// Arguments of `quorate compose up`.
#[derive(Args, Debug, Default)]
pub struct Up {
    /// Start only these services and their dependencies
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Return once the containers have started, without waiting until they are healthy
    #[arg(long, short)]
    detach: bool,
    /// Wait until the services are healthy, also with -d
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    timeout: WaitTimeout,
    #[command(flatten)]
    images: ImageFlags,
    /// Replace the pods of the named services, or of all, even if nothing has changed
    #[arg(long)]
    force_recreate: bool,
    /// Do not start or wait for the dependencies of the named services
    #[arg(long)]
    no_deps: bool,
    /// Delete the project's services that the Compose file does not define
    #[arg(long)]
    remove_orphans: bool,
    /// The node that has the data of a service and of those that share it; moves their pin
    #[arg(long, value_name = "SERVICE=NODE", value_parser = parse_data_node)]
    data_node: Vec<(String, String)>,
    /// Start new named volumes empty, even if Docker Compose or another project has volumes of their names
    #[arg(long)]
    no_adopt: bool,
    /// Print what would change and restart; builds, pulls and changes nothing
    #[arg(long)]
    dry_run: bool,
}

/// `apply -f` of Compose files.
pub async fn apply(context: &Context, args: &ProjectArgs, dry_run: bool) -> Result<()> {
    args.warn_of_omitted_override();
    Up { dry_run, ..Up::default() }.deploy(context, args, Goal::Applied).await
}

impl Up {
    pub async fn run(self, context: &Context, args: &ProjectArgs) -> Result<()> {
        let goal = if self.detach && !self.wait { Goal::Started } else { Goal::Healthy };
        self.deploy(context, args, goal).await
    }

    async fn deploy(&self, context: &Context, args: &ProjectArgs, goal: Goal) -> Result<()> {
        let dry_run = self.dry_run;
        let mut project = args.load(&self.services)?;
        let deployed = Deployed::new(context, &project.name)?;
        let args = &Box::pin(keep_directories(&deployed, args, &mut project)).await?;
        let choices = Choices {
            stated: self.data_node.iter().cloned().collect(),
            no_adopt: self.no_adopt,
            remove_orphans: self.remove_orphans,
            one_off: &[],
            dry_run,
        };
        let alone = self.no_deps && !self.services.is_empty();
        let services = if alone { &self.services } else { &project.selected };
        let request = Request {
            services,
            recreated: self.recreated(&project),
            choices: &choices,
            images: self.images,
            default_policy: Policy::Newer,
            timeout: self.timeout.get(),
            prints_warnings: true,
            prints_objects: goal == Goal::Applied,
        };
        if !dry_run {
            deployed.delete_probes(request.timeout.max(DEFAULT_WAIT_TIMEOUT)).await?;
        }
        let plan = Box::pin(Plan::make(context, args, &project, &deployed, &request)).await?;
        let Plan { changes, application, existing, state } = &plan;
        let selected = plan.select(services);
        let data = Data::new(&deployed, application, &selected, state);
        Box::pin(data.secure(&project, existing, &choices)).await?;
        let commit = commit::of(&project.directory).await;
        let mut spec = Spec { goal, commit, ..self.spec(&project, &plan, &selected) };
        changes.write_files(&selected).await?;
        if dry_run {
            return Box::pin(print_changes(&deployed, &spec, changes.has_namespace)).await;
        }
        // Securing the data may have created or replaced some.
        let claims = Box::pin(deployed.list_all(VOLUME)).await?;
        let seen: Vec<_> = claims.iter().chain(&state.claims).map(|one| &one.value).collect();
        expect_claims(&mut spec, &seen);
        let outcome = Box::pin(releases::deploy(&deployed, &spec)).await;
        data.report().await;
        outcome?;
        if goal == Goal::Applied { Ok(()) } else { urls::print(&deployed, &selected).await }
    }

    /// As in Docker Compose, `--force-recreate` spares the dependencies of the named services.
    fn recreated<'a>(&'a self, project: &'a Project) -> &'a [String] {
        if !self.force_recreate {
            return &[];
        }
        if self.services.is_empty() { &project.selected } else { &self.services }
    }

    /// The release of the selected services. Warns of the orphans that it leaves.
    fn spec(&self, project: &Project, plan: &Plan<'_>, selected: &[&Workload]) -> Spec {
        let mut spec = spec_of(project, &plan.application, selected);
        spec.remove_orphans = self.remove_orphans;
        spec.timeout_seconds = Some(self.timeout.seconds());
        for service in &mut spec.services {
            service.shares_data = self.data_node.iter().any(|(name, _)| *name == service.name);
            if self.recreated(project).contains(&service.name) {
                service.action = Action::Recreate;
            }
        }
        let running = releases::running(&plan.existing);
        let orphans = kept_orphans(&spec, &running);
        if !orphans.is_empty() {
            eprintln!(
                "warning: the project has services that the file does not define: {}; `quorate \
                 compose up --remove-orphans` deletes them",
                orphans.join(", ")
            );
        }
        // The data checks have seen these. The engine is wary of any other orphan.
        spec.keep.extend(orphans.into_iter().map(service_label));
        spec
    }
}

async fn print_changes(deployed: &Deployed, spec: &Spec, has_namespace: bool) -> Result<()> {
    let differences = diff(spec, &releases::live(deployed).await?);
    if has_namespace {
        preview::validate(deployed, spec, &differences).await?;
    }
    preview::warn_of_taken_ports(deployed, spec).await?;
    if spec.goal == Goal::Applied {
        return preview::print_objects(&differences);
    }
    print::text(&preview::summary(&differences))?;
    eprintln!("A dry run asks no registry. A tag that has moved there also restarts its service.");
    Ok(())
}

fn parse_data_node(text: &str) -> Result<(String, String), &'static str> {
    let pair =
        text.split_once('=').filter(|(service, node)| !service.is_empty() && !node.is_empty());
    let (service, node) = pair.ok_or("expected SERVICE=NODE")?;
    Ok((service.to_owned(), node.to_owned()))
}
