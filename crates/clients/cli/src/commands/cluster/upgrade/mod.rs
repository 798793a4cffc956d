//! The `upgrade` command: plans and applies a rolling upgrade, and raises the cluster version once all
//! masters run the new release.

mod plan;

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use quorate_client::Code;
use quorate_objects::duration;
use quorate_objects::own::operation::{CLUSTER_NAMESPACE, Work};

use crate::context::Context;
use crate::error::{CliError, Result};
use crate::operation;
use crate::output::print;

/// Arguments of `quorate upgrade`.
#[derive(Args, Debug)]
pub struct Upgrade {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Compare the masters and agents with this binary's release, and show what is safe to restart
    /// next
    Plan {
        /// Output format
        #[arg(long, short)]
        output: Option<Format>,
    },
    /// Restart the masters and agents whose binary was replaced, one at a time, and stop at the first
    /// failure. Install the new package on every machine first
    Apply {
        /// How long each master or agent may take to be healthy again
        #[arg(long, default_value = "5m", value_name = "DURATION", value_parser = duration::parse)]
        timeout: Duration,
    },
    /// Raise the cluster version once every master runs the new release. Afterwards no master can
    /// be rolled back to the old release
    Finalize {
        /// Only check that the upgrade can be finalized
        #[arg(long)]
        dry_run: bool,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    Json,
}

impl Upgrade {
    pub async fn run(self, context: &Context) -> Result<ExitCode> {
        match self.action {
            Action::Plan { output } => show_plan(context, output).await,
            Action::Apply { timeout } => Box::pin(apply(context, timeout)).await,
            Action::Finalize { dry_run } => finalize(context, dry_run).await,
        }
    }
}

async fn show_plan(context: &Context, output: Option<Format>) -> Result<ExitCode> {
    let report =
        Box::pin(super::status::health(&context.cluster()?, context.hooks.find_process)).await?;
    let plan = plan::Plan::new(&report, context.hooks.version);
    match output {
        Some(Format::Json) => print::data(&print::to_json(&serde_json::to_value(&plan)?)?)?,
        None => print::text(&plan.render())?,
    }
    Ok(if report.quorum { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

async fn apply(context: &Context, timeout: Duration) -> Result<ExitCode> {
    let client = context.client()?;
    if Box::pin(client.status()).await?.cluster_version < operation::FIRST_VERSION {
        return Err(CliError::local(
            "this command needs cluster version 4: for this upgrade, restart the masters and agents \
             as `quorate upgrade plan` says",
        ));
    }
    let work = Work::Upgrade { timeout_seconds: operation::seconds(timeout) };
    operation::run(&client, CLUSTER_NAMESPACE, work).await?;
    eprintln!("Run `quorate upgrade finalize` once you no longer need to roll back.");
    Ok(ExitCode::SUCCESS)
}

async fn finalize(context: &Context, dry_run: bool) -> Result<ExitCode> {
    let done = match context.client()?.finalize_upgrade(dry_run).await {
        Err(error) if error.code == Code::Unimplemented => return Err(too_old(context).await),
        done => done?,
    };
    let (from, to) = (done.previous_version, done.cluster_version);
    print::line(&match (from == to, dry_run) {
        (true, _) => format!("the cluster version is already {to}"),
        (false, true) => {
            format!("the cluster version can be raised from {from} to {to} (dry run)")
        }
        (false, false) => format!("raised the cluster version from {from} to {to}"),
    })?;
    Ok(ExitCode::SUCCESS)
}

/// The error when the master that answered does not know the call.
async fn too_old(context: &Context) -> CliError {
    let report = async { super::status::versions(&context.cluster()?).await };
    let masters = report.await.map(|report| report.masters).unwrap_or_default();
    let old =
        masters.iter().filter(|master| master.reachable && master.newest_cluster_version == 1);
    let mut reasons: Vec<_> = old
        .map(|master| format!("master {} runs an older release: upgrade it", master.name))
        .collect();
    if reasons.is_empty() {
        reasons.push("a master runs an older release: see `quorate version`".into());
    }
    CliError::local(format!("cannot finalize the upgrade: {}", reasons.join("; ")))
}
