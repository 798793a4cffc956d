//! The `upgrade` command: plans and applies a rolling upgrade, and raises the cluster version once all
//! masters run the new release.

mod plan;

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_objects::duration;
use quorate_objects::own::operation::{CLUSTER_NAMESPACE, Work};

use crate::context::Context;
use crate::error::{CliError, OLDEST_CLUSTER_VERSION, Result};
use crate::operation;
use crate::output::{JsonFormat, print};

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
        output: Option<JsonFormat>,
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

impl Upgrade {
    pub async fn run(self, context: &Context) -> Result<ExitCode> {
        match self.action {
            Action::Plan { output } => show_plan(context, output).await,
            Action::Apply { timeout } => Box::pin(apply(context, timeout)).await,
            Action::Finalize { dry_run } => finalize(context, dry_run).await,
        }
    }
}

async fn show_plan(context: &Context, output: Option<JsonFormat>) -> Result<ExitCode> {
    let report =
        Box::pin(super::status::health(&context.cluster()?, context.hooks.find_process)).await?;
    let plan = plan::Plan::new(&report, context.hooks.version);
    match output {
        Some(JsonFormat::Json) => print::json(&plan)?,
        None => print::text(&plan.render())?,
    }
    if report.quorum && report.nodes_unknown {
        return Err(CliError::local(format!("the plan is incomplete: {}", plan::NODES_UNKNOWN)));
    }
    Ok(if report.quorum { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

async fn apply(context: &Context, timeout: Duration) -> Result<ExitCode> {
    let client = context.supported_client().await?;
    let work = Work::Upgrade { timeout_seconds: operation::seconds(timeout) };
    operation::run(&client, CLUSTER_NAMESPACE, work).await?;
    eprintln!("Run `quorate upgrade finalize` once you no longer need to roll back.");
    Ok(ExitCode::SUCCESS)
}

async fn finalize(context: &Context, dry_run: bool) -> Result<ExitCode> {
    let done = context.client()?.finalize_upgrade(dry_run).await?;
    let (from, to) = (done.previous_version, done.cluster_version);
    print::line(&match (from == to, dry_run) {
        (true, _) if to < OLDEST_CLUSTER_VERSION => return Err(CliError::TooOld(to)),
        (true, _) => format!("the cluster version is already {to}"),
        (false, true) => {
            format!("the cluster version can be raised from {from} to {to} (dry run)")
        }
        (false, false) => format!("raised the cluster version from {from} to {to}"),
    })?;
    Ok(ExitCode::SUCCESS)
}
