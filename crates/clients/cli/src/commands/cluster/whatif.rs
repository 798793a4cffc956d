//! The `whatif` command: shows what the loss of machines would stop.

use std::process::ExitCode;

use clap::Args;
use quorate_client::v1::{LossFinding, MachineLoss, WhatIfRequest, WhatIfResponse};
use serde_json::{Value, json};

use crate::context::Context;
use crate::error::Result;
use crate::output::{DataFormat, print};

/// Arguments of `quorate whatif`.
#[derive(Args, Debug)]
pub struct Whatif {
    /// Nodes or masters that are lost together [default: each machine alone]
    #[arg(value_name = "MACHINE")]
    machines: Vec<String>,
    /// Lose all machines of this zone too; may be repeated
    #[arg(long = "zone", value_name = "ZONE")]
    zones: Vec<String>,
    /// Output format
    #[arg(long, short)]
    output: Option<DataFormat>,
}

impl Whatif {
    pub async fn run(self, context: &Context) -> Result<ExitCode> {
        let request =
            WhatIfRequest { machines: self.machines, zones: self.zones, verdict_only: false };
        let response = context.supported_client().await?.what_if(request).await?;
        match self.output {
            Some(format) => format.print(&to_json(&response))?,
            None => print::text(&render(&response))?,
        }
        Ok(if response.critical { ExitCode::FAILURE } else { ExitCode::SUCCESS })
    }
}

fn render(response: &WhatIfResponse) -> String {
    let mut text = String::new();
    for loss in response.losses.iter().filter(|loss| !loss.findings.is_empty()) {
        let verb = if loss.machines.len() == 1 { "is" } else { "are" };
        text += &format!("If {} {verb} lost:\n", loss.machines.join(" and "));
        for LossFinding { kind, critical, object, message, remedy, .. } in &loss.findings {
            let severity = if *critical { "critical" } else { "warning " };
            let subject = if object.is_empty() { kind } else { object };
            text += &format!("  {severity}  {subject}: {message}\n            Remedy: {remedy}\n");
        }
        if loss.omitted > 0 {
            text += &format!("  {} more findings are not shown\n", loss.omitted);
        }
        text.push('\n');
    }
    text + &format!("Verdict: {}\n", response.verdict)
}

fn to_json(response: &WhatIfResponse) -> Value {
    let finding = |it: &LossFinding| {
        json!({
            "kind": it.kind, "critical": it.critical, "object": it.object, "message": it.message,
            "remedy": it.remedy, "recoverySeconds": it.recovery_seconds,
            "replicasLost": it.replicas_lost,
        })
    };
    let loss = |it: &MachineLoss| {
        let findings: Value = it.findings.iter().map(finding).collect();
        json!({
            "machines": it.machines, "critical": it.critical, "findings": findings,
            "omitted": it.omitted, "zones": it.zones,
        })
    };
    json!({
        "verdict": response.verdict,
        "critical": response.critical,
        "unexamined": response.unexamined,
        "losses": response.losses.iter().map(loss).collect::<Value>(),
    })
}
