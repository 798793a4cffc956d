//! The `reboot` command: shows what a rolling reboot would stop, asks, and follows it.

use std::time::Duration;

use clap::{ArgGroup, Args};
use quorate_client::Client;
use quorate_client::v1::{Finding, MachineLoss, VerdictRequest, WhatIfRequest};
use quorate_health::applications::codes::WORKLOAD_STARTING;
use quorate_objects::duration;
use quorate_objects::own::operation::{self as spec, CLUSTER_NAMESPACE, Work};

use crate::context::Context;
use crate::error::{CliError, Result};
use crate::{operation, terminal};

/// Arguments of `quorate reboot`.
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("which").required(true).multiple(true)))]
pub struct Reboot {
    /// Nodes or masters
    #[arg(value_name = "MACHINE", group = "which")]
    machines: Vec<String>,
    /// Reboot every machine
    #[arg(long, group = "which", conflicts_with = "machines")]
    all: bool,
    /// Reboot only machines with the file /var/run/reboot-required
    #[arg(long, group = "which")]
    required: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    /// Once started, how long each machine may wait until it is safe to reboot, and then take to be as before
    #[arg(long, default_value = "20m", value_name = "DURATION", value_parser = duration::parse)]
    timeout: Duration,
}

impl Reboot {
    pub async fn run(self, context: &Context) -> Result<()> {
        let client = context.supported_client().await?;
        refuse_second(&client).await?;
        let timeout_seconds = operation::seconds(self.timeout);
        let trial = spec::Reboot {
            all: self.machines.is_empty().then_some(true),
            machines: Some(self.machines).filter(|all| !all.is_empty()),
            required: self.required.then_some(true),
            dry_run: Some(true),
            timeout_seconds,
        };
        let plan =
            Box::pin(operation::attempt(&client, CLUSTER_NAMESPACE, Work::Reboot(trial))).await?;
        if let Some(why) = plan.error {
            return Err(CliError::local(why));
        }
        if plan.machines.is_empty() {
            return Ok(());
        }
        eprintln!("To reboot, one at a time: {}", plan.machines.join(", "));
        for machine in &plan.machines {
            let request = WhatIfRequest { machines: vec![machine.clone()], ..Default::default() };
            for loss in Box::pin(client.what_if(request)).await?.losses {
                eprint!("{}", forecast(machine, &loss));
            }
        }
        let verdict = Box::pin(client.verdict(VerdictRequest { refresh: true })).await?;
        eprint!("{}", not_forecast(&verdict.findings));
        if !self.yes {
            terminal::require_consent("Reboot?", "rebooted").await?;
        }
        refuse_second(&client).await?;
        // By name, so that no machine is added to those that were shown.
        let machines = Some(plan.machines);
        let work = Work::Reboot(spec::Reboot { machines, timeout_seconds, ..Default::default() });
        Box::pin(operation::run(&client, CLUSTER_NAMESPACE, work)).await
    }
}

/// A command that is repeated because it lost its machine must not queue a second round.
async fn refuse_second(client: &Client) -> Result<()> {
    let others = operation::unfinished(client, CLUSTER_NAMESPACE).await?;
    let Some(other) = others.iter().find(|one| one.spec.work.reboots()) else { return Ok(()) };
    let object = format!("-n {CLUSTER_NAMESPACE} operation/{}", other.name());
    Err(CliError::local(format!(
        "another reboot is in progress; `quorate get {object}` shows it, and `quorate delete \
         {object}` cancels it"
    )))
}

/// Leaves out the findings about data and images, which return with the machine.
fn forecast(machine: &str, loss: &MachineLoss) -> String {
    let mut lines = Vec::new();
    for finding in &loss.findings {
        match finding.kind.as_str() {
            "Quorum" => lines.push(finding.message.clone()),
            "Outage" | "Degraded" | "Budget" => {
                lines.push(format!("{} {}", finding.object, finding.message));
            }
            _ => {}
        }
    }
    if loss.omitted > 0 {
        lines.push(format!("{} more findings are not shown", loss.omitted));
    }
    if lines.is_empty() {
        return format!("While {machine} is down, nothing stops.\n");
    }
    format!("While {machine} is down, at worst:\n  {}\n", lines.join("\n  "))
}

/// A forecast counts only ready pods, but a reboot begins later, when more may be ready.
fn not_forecast(findings: &[Finding]) -> String {
    let starting = findings.iter().filter(|one| one.code == WORKLOAD_STARTING.name);
    let line = |one: &Finding| {
        format!("warning: {}, so this forecast leaves it out; it may stop too\n", one.cause)
    };
    starting.map(line).collect()
}

#[cfg(test)]
mod tests {
    use quorate_client::v1::LossFinding;

    use super::*;

    #[test]
    fn names_workloads_that_are_still_starting() {
        let finding = |code: &str| Finding {
            code: code.to_owned(),
            cause: "Deployment shop/db has no ready pod yet".to_owned(),
            ..Finding::default()
        };
        assert_eq!(not_forecast(&[finding("JobFailed")]), "");
        let text = not_forecast(&[finding("WorkloadStarting")]);
        assert!(text.starts_with("warning: Deployment shop/db has no ready pod yet, so"), "{text}");
    }

    #[test]
    fn the_forecast_shows_what_stops_and_not_what_is_stored() {
        let shown = |kinds: &[&str]| {
            let finding = |kind: &&str| LossFinding {
                kind: (*kind).to_owned(),
                object: "shop/statefulset/db".to_owned(),
                message: kind.to_lowercase(),
                ..LossFinding::default()
            };
            let findings = kinds.iter().map(finding).collect();
            forecast("m1", &MachineLoss { findings, ..MachineLoss::default() })
        };
        assert_eq!(shown(&["Data", "Image"]), "While m1 is down, nothing stops.\n");
        assert_eq!(
            shown(&["Quorum", "Outage", "Data"]),
            "While m1 is down, at worst:\n  quorum\n  shop/statefulset/db outage\n"
        );
    }
}
