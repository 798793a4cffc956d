//! The `compose up` command: builds images, applies a project's objects in dependency order, and
//! waits for its services.

mod build;
mod changes;
mod data;
mod explain;
mod health;
mod host;
mod image_volumes;
mod locate;
mod nodes;
mod startup;

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use quorate_client::Object;
use quorate_compose::translate::{Application, TranslateOptions, Workload};
use quorate_compose::{Diagnostic, Location, Project};
use quorate_objects::duration;

use super::deployed::{Deployed, KINDS, pods_of};
use super::ports::{Unserved, reachable, unserved};
use super::printable;
use super::project::{ProjectArgs, print_warnings};
use crate::context::Context;
use crate::error::Result;
use crate::output::{print, table};
use build::BuildPolicy;
use changes::{Changes, Stale};
use data::{Data, State};
use image_volumes::Inspector;
use startup::{Goal, Startup};

const DEFAULT_WAIT_TIMEOUT: Duration = Duration::from_secs(300);
/// Used in place of a timeout of 0, so that nothing waits forever.
const MAX_WAIT_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// A port is served on every node, and a few addresses are enough.
const MAX_URLS_PER_PORT: usize = 3;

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
    /// How long to wait for dependencies and services; 0 means 24 hours [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    wait_timeout: Option<Duration>,
    /// Build images even if they exist
    #[arg(long)]
    build: bool,
    /// Build no image, even if it is missing
    #[arg(long, conflicts_with = "build")]
    no_build: bool,
    /// Do not start or wait for the dependencies of the named services
    #[arg(long)]
    no_deps: bool,
    /// Delete the project's services that the Compose file does not define
    #[arg(long)]
    remove_orphans: bool,
    /// The node that has the data of a service and of those that share it; moves their pin
    #[arg(long, value_name = "SERVICE=NODE", value_parser = parse_data_node)]
    data_node: Vec<(String, String)>,
    /// Start new named volumes empty, even if Docker Compose has left volumes of their names
    #[arg(long)]
    no_adopt: bool,
}

/// `apply -f` of Compose files.
pub async fn apply(context: &Context, args: &ProjectArgs, dry_run: bool) -> Result<()> {
    args.warn_of_omitted_override();
    Up::default().deploy(context, args, Goal::Applied, dry_run).await
}

impl Up {
    pub async fn run(self, context: &Context, args: &ProjectArgs) -> Result<()> {
        let goal = if self.detach && !self.wait { Goal::Started } else { Goal::Healthy };
        self.deploy(context, args, goal, false).await
    }

    async fn deploy(
        &self,
        context: &Context,
        args: &ProjectArgs,
        goal: Goal,
        dry_run: bool,
    ) -> Result<()> {
        let project = args.load(&self.services)?;
        let plain = args.translate(context, &project, &TranslateOptions::default())?;
        let deployed = Deployed::new(context, &project.name)?;
        let (existing, state) = (deployed.list(&KINDS).await?, State::read(&deployed).await?);
        let (mut options, limits) = options_for(&plain, &existing, &state);
        let first = args.translate(context, &project, &options)?;
        print_warnings(first.warnings.iter().chain(&limits));
        let selected = self.selected(&project, &first);
        changes::check(&deployed, &first, &selected).await?;
        nodes::check_roles(&selected, state.nodes())?;
        options.image_ids = build::images(&deployed, &selected, self.build_policy(dry_run)).await?;
        let changes = Changes::begin(&deployed, goal == Goal::Applied, dry_run).await?;
        let inspector = Inspector {
            deployed: &deployed,
            state: &state,
            existing: &existing,
            image_ids: &options.image_ids,
            probe_timeout: (!dry_run).then(|| self.wait_timeout()),
        };
        options.image_volumes = inspector.run(&selected).await?;
        let application = args.translate(context, &project, &options)?;
        print_warnings(application.warnings.iter().filter(|one| !first.warnings.contains(one)));
        let selected = self.selected(&project, &application);

        // A build or a pull may have taken long.
        let (existing, state) = (deployed.list(&KINDS).await?, State::read(&deployed).await?);
        let data = Data::new(&deployed, &application, &selected, &state);
        let stated = self.data_node.iter().cloned().collect();
        data.secure(&project.name, &existing, &stated, !self.no_adopt, dry_run).await?;
        let stale = Stale::find(&project, &application, &selected, &existing, self.remove_orphans);
        if !stale.kept_orphans.is_empty() {
            eprintln!(
                "warning: the project has services that the file does not define: {}; `quorate \
                 compose up --remove-orphans` deletes them",
                Vec::from_iter(stale.kept_orphans.iter().copied()).join(", ")
            );
        }
        changes.prepare(&application, &selected, &stale).await?;
        if dry_run {
            for workload in &selected {
                changes.start(workload, &existing, &[]).await?;
            }
        } else {
            let started = Startup::new(&changes, &selected, goal).run(self.wait_timeout()).await;
            data.report().await;
            started?;
        }
        changes.prune_unused(&stale.last).await?;
        if goal == Goal::Applied { Ok(()) } else { print_urls(&deployed, &selected).await }
    }

    fn selected<'a>(&self, project: &Project, application: &'a Application) -> Vec<&'a Workload> {
        let alone = self.no_deps && !self.services.is_empty();
        let names = if alone { &self.services } else { &project.selected };
        application.workloads.iter().filter(|one| names.contains(&one.service)).collect()
    }

    fn build_policy(&self, dry_run: bool) -> BuildPolicy {
        match (self.build, self.no_build || dry_run) {
            (_, true) => BuildPolicy::Never,
            (true, _) => BuildPolicy::Always,
            _ => BuildPolicy::IfMissing,
        }
    }

    fn wait_timeout(&self) -> Duration {
        match self.wait_timeout {
            None => DEFAULT_WAIT_TIMEOUT,
            Some(Duration::ZERO) => MAX_WAIT_TIMEOUT,
            Some(limit) => limit.min(MAX_WAIT_TIMEOUT),
        }
    }
}

fn parse_data_node(text: &str) -> Result<(String, String), String> {
    let pair =
        text.split_once('=').filter(|(service, node)| !service.is_empty() && !node.is_empty());
    let (service, node) = pair.ok_or("expected SERVICE=NODE")?;
    Ok((service.to_owned(), node.to_owned()))
}

/// What the translation has to know about the cluster, and warnings about what its nodes cannot do.
fn options_for(
    application: &Application,
    existing: &[Object],
    state: &State,
) -> (TranslateOptions, Vec<Diagnostic>) {
    let mut options = TranslateOptions {
        inherited_claims: state.inherited_claims(&application.project),
        outdated_nodes: nodes::outdated(state.nodes()),
        single_machine: nodes::is_single_machine(state.nodes()),
        ..TranslateOptions::default()
    };
    let (mut warnings, cluster) = (Vec::new(), Location::default());
    let earlier = nodes::without_image_volumes(state.nodes());
    if !earlier.is_empty() {
        let names = nodes::enumerate(earlier);
        let message =
            format!("on the nodes {names}, an image's VOLUME may not outlast its container");
        let remedy = "upgrade them, or mount a named volume there";
        warnings.push(Diagnostic::data_warning(&cluster, message, remedy));
    }
    let unable = nodes::without_virtual_ips(state.nodes());
    if !unable.is_empty() {
        options.without_virtual_ip = nodes::lacking_virtual_ip(&application.workloads, existing);
        let message = format!(
            "the nodes {} cannot serve virtual IPs, so services that have none yet resolve to their \
             pods' addresses, which change with every update",
            nodes::enumerate(unable)
        );
        let remedy = "upgrade the nodes, and run their agents as root with nftables";
        warnings.push(Diagnostic::warning(&cluster, message, remedy));
    }
    (options, warnings)
}

async fn print_urls(deployed: &Deployed, workloads: &[&Workload]) -> Result<()> {
    let objects = deployed.list(&["Service", "Pod"]).await?;
    let nodes = deployed.nodes().await.unwrap_or_default();
    let unserved = unserved(&nodes, &objects);
    let mut rows = vec![["SERVICE", "PORT", "URL"].map(str::to_owned).to_vec()];
    for workload in workloads {
        let mut urls: BTreeMap<_, Vec<String>> = BTreeMap::new();
        let pods = pods_of(&objects, std::slice::from_ref(&workload.service));
        for one in reachable(&objects, &workload.name, &pods, &unserved) {
            urls.entry((one.port, one.target, one.protocol.clone())).or_default().push(one.url());
        }
        for ((_, target, protocol), mut urls) in urls {
            if urls.len() > MAX_URLS_PER_PORT {
                let more = urls.split_off(MAX_URLS_PER_PORT).len();
                urls.push(format!("(and {more} more)"));
            }
            rows.push(vec![
                workload.service.clone(),
                format!("{target}/{protocol}"),
                urls.join("  "),
            ]);
        }
    }
    if rows.len() > 1 {
        print::text(&table::render(&rows))?;
    }
    for Unserved { node, problem } in unserved {
        let problem = printable(problem);
        eprintln!("warning: node {node}: {problem}; stop what uses the port, or publish another");
    }
    Ok(())
}
