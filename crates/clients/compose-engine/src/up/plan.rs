//! The steps before `up` and `run` change a service: checks, images, and the final translation.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_cli::context::Context;
use quorate_cli::error::Result;
use quorate_client::Object;
use quorate_compose::translate::{Application, TranslateOptions, Workload};
use quorate_compose::{Diagnostic, Location, Project};

use super::changes::{self, Changes};
use super::data::{Choices, Data, State};
use super::earlier;
use super::environment;
use super::hosts;
use super::image_config::{ConfigSearch, long_running};
use super::image_review::{self, Reviewer};
use super::image_source::Policy;
use super::image_volumes::Inspector;
use super::images::{ImageFlags, Resolver};
use super::probe::Prober;
use crate::deployed::{Deployed, KINDS};
use crate::docker;
use crate::nodes;
use crate::project::{ProjectArgs, print_warnings};
use crate::source::Recipe;

/// What a command is about to write.
pub struct Request<'a> {
    /// The services that get new pods.
    pub services: &'a [String],
    /// The services of `--force-recreate`.
    pub recreated: &'a [String],
    pub choices: &'a Choices<'a>,
    pub images: ImageFlags,
    /// For services to which neither a flag nor the file gives a pull policy. With `Missing`, a
    /// deployed image is not rebuilt either.
    pub default_policy: Policy,
    /// How long a pull may take.
    pub timeout: Duration,
    pub prints_warnings: bool,
    /// Whether to print a line for each object, as `apply` does.
    pub prints_objects: bool,
}

/// A project whose namespace and images are ready.
pub struct Plan<'a> {
    pub changes: Changes<'a>,
    pub application: Application,
    /// The project's stored objects.
    pub existing: Vec<Object>,
    pub state: State,
}

impl<'a> Plan<'a> {
    pub async fn make(
        context: &Context,
        args: &ProjectArgs,
        project: &Project,
        deployed: &'a Deployed,
        request: &Request<'_>,
    ) -> Result<Self> {
        let (services, dry_run) = (request.services, request.choices.dry_run);
        let plain = args.translate(context, project, &TranslateOptions::default())?;
        let (existing, state) = (deployed.list(&KINDS).await?, State::read(deployed).await?);
        let (mut options, limits) = options_for(&plain, &existing, &state);
        let first = args.translate(context, project, &options)?;
        if request.prints_warnings {
            print_warnings(first.warnings.iter().chain(&limits));
        }
        let selected = select(&first, services);
        changes::check(deployed, project, &first, &selected).await?;
        let supporting: Vec<_> = selected.iter().flat_map(|one| &one.supporting).collect();
        hosts::check(deployed, &supporting).await?;
        nodes::check_roles(&selected, state.nodes())?;
        let data = Data::new(deployed, &first, &selected, &state);
        Box::pin(data.check_mounts(project, &existing, request.choices)).await?;
        let reviewer = Reviewer {
            project,
            recipes: Recipe::all(project, &first.workloads),
            existing: &existing,
            nodes: state.nodes(),
            pull: request.images.pull,
            build_policy: request.images.build_policy(),
            prefers_deployed: request.default_policy == Policy::Missing,
            shares_docker: !request.images.push && shares_docker(context, state.nodes()).await?,
            dry_run,
        };
        let reviews = Box::pin(reviewer.run(&selected)).await?;
        let changes = Changes::begin(deployed, request.prints_objects, dry_run).await?;

        let timeout = (!dry_run).then_some(request.timeout);
        let prober = &Prober { deployed, state: &state, timeout };
        let resolver = Resolver {
            prober,
            project,
            existing: &existing,
            pull: request.images.pull,
            default_policy: request.default_policy,
            reviews: &reviews,
            shares_docker: reviewer.shares_docker,
            pushing: tokio::sync::Mutex::default(),
        };
        let resolved = Box::pin(resolver.run(&selected)).await?;
        let pins = resolved.iter().filter_map(|(name, one)| Some((name.clone(), one.pin.clone()?)));
        options.pins = pins.collect();
        let pins = options.pins.clone();
        let pinned = args.translate(context, project, &options)?;
        let inspector = Inspector { prober, existing: &existing, resolved: &resolved };
        options.image_volumes = Box::pin(inspector.run(&select(&pinned, services))).await;
        let search =
            ConfigSearch { prober, project, existing: &existing, recreated: request.recreated };
        options.image_configs = Some(Box::pin(search.run(&select(&pinned, services))).await);
        // A build or a pull may have taken long.
        let (existing, mut state) = (deployed.list(&KINDS).await?, State::read(deployed).await?);
        let is_limited = lacks_secrets(deployed, project).await;
        let translate = |options: &TranslateOptions| {
            let limited = is_limited.then(|| environment::without_new_secrets(options, &existing));
            args.translate(context, project, limited.as_ref().unwrap_or(options))
        };
        let mut application =
            environment::conceal(options, &existing, services, request.recreated, translate)?;
        if request.prints_warnings {
            print_warnings(application.warnings.iter().filter(|one| !first.warnings.contains(one)));
        }
        image_review::record(&mut application.workloads, &reviews, &pins);
        earlier::take_over(&mut application, &mut state.claims);
        Ok(Self { changes, application, existing, state })
    }

    /// The workloads of these services, each after those that it depends on.
    pub fn select(&self, services: &[String]) -> Vec<&Workload> {
        select(&self.application, services)
    }
}

fn select<'a>(application: &'a Application, services: &[String]) -> Vec<&'a Workload> {
    application.workloads.iter().filter(|one| services.contains(&one.service)).collect()
}

/// Warns if the project has an environment, and the user may not put it in Secrets.
async fn lacks_secrets(deployed: &Deployed, project: &Project) -> bool {
    let lacks = project.services.values().any(|one| !one.environment.is_empty())
        && deployed.may_not_create("Secret").await;
    if lacks {
        eprintln!(
            "warning: you may not create Secrets, so whoever may view pods can read an environment \
             that is not in one yet; ask an administrator for that permission"
        );
    }
    lacks
}

/// Whether all nodes use this machine's Docker, and no other machine can join them.
async fn shares_docker(context: &Context, all: &[Object]) -> Result<bool> {
    if all.is_empty() || !all.iter().all(nodes::is_loopback) {
        return Ok(false);
    }
    let here = docker::nodes_of(&context.cluster()?.cluster_id).await;
    Ok(all.iter().all(|node| here.contains(&node.name)))
}

/// What the translation has to know about the cluster, and a warning about what its nodes cannot do.
fn options_for(
    application: &Application,
    existing: &[Object],
    state: &State,
) -> (TranslateOptions, Option<Diagnostic>) {
    let mut options = TranslateOptions {
        inherited_claims: state.inherited_claims(&application.project),
        single_machine: state.is_single_machine(),
        image_configs: Some(BTreeMap::new()),
        long_running: long_running(existing, &state.pods),
        ..TranslateOptions::default()
    };
    let unable = nodes::without_virtual_ips(state.nodes());
    if unable.is_empty() {
        return (options, None);
    }
    options.without_virtual_ip = nodes::lacking_virtual_ip(&application.workloads, existing);
    let message = format!(
        "the nodes {} cannot serve virtual IPs, so services that have none yet resolve to their \
         pods' addresses, which change with every update",
        nodes::enumerate(unable)
    );
    let remedy = "run their agents as root with nftables";
    (options, Some(Diagnostic::warning(&Location::default(), message, remedy)))
}
