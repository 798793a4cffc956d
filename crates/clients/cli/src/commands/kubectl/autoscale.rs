//! The `autoscale` command: creates a HorizontalPodAutoscaler for a workload.

use clap::Args;
use serde_json::{Value, json};

use crate::commands::kubectl::create::WriteFlags;
use crate::commands::kubectl::scale::SCALABLE;
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::resource;

/// Arguments of `quorate autoscale`.
#[derive(Args, Debug)]
pub struct Autoscale {
    /// Workload to scale: deploy/NAME, rs/NAME or sts/NAME
    #[arg(required = true, value_name = "TYPE/NAME")]
    what: Vec<String>,
    /// Minimum number of replicas
    #[arg(long)]
    min: Option<u32>,
    /// Maximum number of replicas
    #[arg(long)]
    max: u32,
    /// Target average CPU utilization, as a percentage of the CPU request
    #[arg(long, value_name = "PERCENT")]
    cpu_percent: Option<u32>,
    /// Target average CPU usage per pod: a percentage of the request (80%) or a quantity (500m)
    #[arg(long, value_name = "AMOUNT", conflicts_with = "cpu_percent")]
    cpu: Option<String>,
    /// Target average memory usage per pod: a percentage of the request (70%) or a quantity (200Mi)
    #[arg(long, value_name = "AMOUNT")]
    memory: Option<String>,
    /// Name of the autoscaler [default: the name of the workload]
    #[arg(long)]
    name: Option<String>,
    #[command(flatten)]
    write: WriteFlags,
}

impl Autoscale {
    pub async fn run(self, context: &Context) -> Result<()> {
        let client = context.client()?;
        for target in resource::parse(&self.what)? {
            let kind = target.kind;
            if !SCALABLE.contains(&kind.kind) {
                return Err(CliError::local(format!("cannot autoscale a {}", kind.singular)));
            }
            let Some(name) = target.name else {
                return Err(CliError::local("required resource not specified: TYPE/NAME"));
            };
            client.get(kind, context.namespace(), name).await?;
            let value = self.autoscaler(&kind.api_version(), kind.kind, context.namespace(), name);
            self.write.create(&client, value).await?;
        }
        Ok(())
    }

    fn autoscaler(&self, api_version: &str, kind: &str, namespace: &str, name: &str) -> Value {
        let percent = self.cpu_percent.map(|percent| format!("{percent}%"));
        let cpu = percent.as_ref().or(self.cpu.as_ref()).map(|amount| metric("cpu", amount));
        let memory = self.memory.as_ref().map(|amount| metric("memory", amount));
        let metrics: Vec<Value> = cpu.into_iter().chain(memory).collect();
        let target = json!({"apiVersion": api_version, "kind": kind, "name": name});
        let mut spec = json!({"scaleTargetRef": target, "maxReplicas": self.max});
        if let Some(min) = self.min {
            spec["minReplicas"] = json!(min);
        }
        if !metrics.is_empty() {
            spec["metrics"] = json!(metrics);
        }
        json!({
            "apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler",
            "metadata": {"name": self.name.as_deref().unwrap_or(name), "namespace": namespace},
            "spec": spec,
        })
    }
}

fn metric(name: &str, amount: &str) -> Value {
    let target = match amount.strip_suffix('%').and_then(|percent| percent.parse::<u32>().ok()) {
        Some(percent) => json!({"type": "Utilization", "averageUtilization": percent}),
        None => json!({"type": "AverageValue", "averageValue": amount}),
    };
    json!({"type": "Resource", "resource": {"name": name, "target": target}})
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::parse;

    #[test]
    fn targets_are_shares_or_amounts() {
        let args = "deploy/web --min 2 --max 5 --cpu-percent 70 --memory 200Mi";
        let verb: Autoscale = parse(args).unwrap();
        let value = verb.autoscaler("apps/v1", "Deployment", "default", "web");
        let metrics = &value["spec"]["metrics"];
        assert_eq!(metrics[0]["resource"]["target"]["averageUtilization"], 70);
        assert_eq!(metrics[1]["resource"]["target"]["averageValue"], "200Mi");
        assert_eq!(value["spec"]["minReplicas"], 2);
        assert_eq!(value["metadata"]["name"], "web");
        assert!(parse::<Autoscale>("deploy/web").is_err(), "--max is needed");
    }
}
