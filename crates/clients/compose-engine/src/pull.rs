//! The `compose pull` command: has a node pull each service's image, and notes the digest on the
//! service's workload for the next `up` or `run`.

use clap::Args;
use futures::{StreamExt as _, stream};
use quorate_cli::commands::image;
use quorate_cli::context::Context;
use quorate_cli::error::{CliError, Result};
use quorate_cli::json::text;
use quorate_client::Object;
use quorate_compose::model::PullPolicy;
use quorate_compose::translate::{TranslateOptions, Workload};
use quorate_release::stopped::PULLED_ANNOTATION;
use serde_json::json;

use super::deployed::{Deployed, IMAGE, WORKLOAD_KINDS, image_of};
use super::project::ProjectArgs;
use super::up::{CONCURRENT_PROBES, Changes, Prober, State, WaitTimeout};

/// Arguments of `quorate compose pull`.
#[derive(Args, Debug)]
pub struct Pull {
    /// Pull only the images of these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Skip services that have a `build` section
    #[arg(long)]
    ignore_buildable: bool,
    /// Succeed even if an image cannot be pulled
    #[arg(long)]
    ignore_pull_failures: bool,
    /// Also pull the images of the named services' dependencies
    #[arg(long)]
    include_deps: bool,
    /// Print only failures
    #[arg(long, short)]
    quiet: bool,
    #[command(flatten)]
    timeout: WaitTimeout,
}

impl Pull {
    pub async fn run(self, context: &Context, args: &ProjectArgs) -> Result<()> {
        let project = args.load(&self.services)?;
        let deployed = Deployed::new(context, &project.name)?;
        let state = State::read(&deployed).await?;
        let options = TranslateOptions {
            single_machine: state.is_single_machine(),
            ..TranslateOptions::default()
        };
        let application = args.translate(context, &project, &options)?;
        let alone = !self.include_deps && !self.services.is_empty();
        let names = if alone { &self.services } else { &project.selected };
        let mut workloads = Vec::new();
        for workload in application.workloads.iter().filter(|one| names.contains(&one.service)) {
            let Some(service) = project.services.get(&workload.service) else { continue };
            let is_built = service.build.is_some()
                && (self.ignore_buildable || service.pull_policy == Some(PullPolicy::Build));
            if service.image.is_none() || is_built {
                self.report(&format!("{} skipped: its image is built", service.name));
            } else if service.pull_policy == Some(PullPolicy::Never) {
                self.report(&format!("{} skipped: its pull_policy is never", service.name));
            } else if is_pushed(&deployed, image_of(workload)).await? {
                self.report(&format!("{} skipped: its image was pushed", service.name));
            } else {
                workloads.push(workload);
            }
        }
        Changes::begin(&deployed, false, false).await?;
        let existing = deployed.list(&WORKLOAD_KINDS).await?;
        let prober =
            Prober { deployed: &deployed, state: &state, timeout: Some(self.timeout.get()) };
        let pulls = workloads.iter().map(|one| Box::pin(pull(&prober, one, &existing)));
        let results: Vec<_> = stream::iter(pulls).buffered(CONCURRENT_PROBES).collect().await;
        let mut outcome = Ok(());
        for (workload, result) in workloads.iter().zip(results) {
            let service = &workload.service;
            match result {
                Ok(reference) => self.report(&format!("{service} pulled {reference}")),
                // As in Docker Compose, an image that can be built need not be in a registry.
                Err(error) if self.ignore_pull_failures || workload.build.is_some() => {
                    eprintln!("warning: service {service}: {}", error.message());
                }
                Err(error) => {
                    eprintln!("error: service {service}: {}", error.message());
                    outcome = Err(CliError::Reported);
                }
            }
        }
        outcome
    }

    fn report(&self, line: &str) {
        if !self.quiet {
            eprintln!("{line}");
        }
    }
}

/// A pushed image hides the registry's from the nodes.
async fn is_pushed(deployed: &Deployed, name: &str) -> Result<bool> {
    let Deployed { client, namespace, .. } = deployed;
    Ok(!name.contains('@') && Box::pin(image::find(client, namespace, name)).await?.is_some())
}

/// Returns the reference of the image that was pulled.
async fn pull(prober: &Prober<'_>, workload: &Workload, existing: &[Object]) -> Result<String> {
    let (deployed, name) = (prober.deployed, image_of(workload));
    let has_digest = name.contains('@');
    let report =
        prober.run(workload, "Always").await.map_err(|e| CliError::local(e.to_string()))?;
    let Some(reference) = report.reference(name).filter(|_| !has_digest) else {
        return Ok(name.to_owned());
    };
    let is_outdated =
        |stored: &&Object| stored.name == workload.name && text(&stored.value, IMAGE) != reference;
    if let Some(stored) = existing.iter().find(is_outdated) {
        let patch = json!({"metadata": {"annotations": {PULLED_ANNOTATION: reference}}});
        deployed.patch(&stored.kind, &stored.name, &patch).await?;
    }
    Ok(reference)
}
