//! The `drain` command: cordons nodes and evicts their pods, respecting PodDisruptionBudgets.

use std::time::Duration;

use clap::Args;
use quorate_client::{Client, DeleteOptions, Object};
use quorate_objects::{duration, kinds};
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

use crate::commands::kubectl::cordon;
use crate::context::{Context, Selectors, bounded};
use crate::error::{CliError, Result, unless_absent};
use crate::json::{list, text};
use crate::output::print;
use crate::resource::is_traefik;

/// Between attempts to evict a pod that a disruption budget keeps.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Between looks whether a pod is gone.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Arguments of `quorate drain`.
#[derive(Args, Debug)]
pub struct Drain {
    /// Node names
    #[arg(required = true, value_name = "NODE")]
    nodes: Vec<String>,
    /// Ignore DaemonSet-managed pods
    #[arg(long)]
    ignore_daemonsets: bool,
    /// Evict pods that use emptyDir volumes, whose data is lost
    #[arg(long)]
    delete_emptydir_data: bool,
    /// Evict pods that have no controller and will not be recreated
    #[arg(long)]
    force: bool,
    /// Termination grace period in seconds [default: the pod's own setting]
    #[arg(long)]
    grace_period: Option<u32>,
    /// How long to wait for the drain; 0 means 24 hours
    #[arg(long, default_value = "0s", value_parser = duration::parse)]
    timeout: Duration,
    /// Evict only the pods that match this label selector
    #[arg(long, value_name = "LABELS")]
    pod_selector: Option<String>,
    /// Delete pods instead of evicting them, bypassing PodDisruptionBudgets
    #[arg(long)]
    disable_eviction: bool,
}

/// What is done about a pod.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Evict,
    Skip,
    /// Why it cannot be evicted; the flag that allows it.
    Refuse(&'static str),
}

impl Drain {
    pub async fn run(self, context: &Context) -> Result<()> {
        let client = context.client()?;
        let limit = bounded(self.timeout);
        let deadline = Instant::now() + limit;
        cordon::set(context, &self.nodes, true).await?;
        for name in &self.nodes {
            let name = name.strip_prefix("node/").unwrap_or(name);
            let pods = self.victims(&client, name).await?;
            timeout_at(deadline, self.empty(&client, &pods)).await.map_err(|_| {
                CliError::local(format!("drain did not complete within {}s", limit.as_secs()))
            })??;
            print::line(&format!("node/{name} drained"))?;
        }
        Ok(())
    }

    /// The pods that have to go; an error when some may not.
    async fn victims(&self, client: &Client, node: &str) -> Result<Vec<Object>> {
        let field_selector = Some(format!("spec.nodeName={node}"));
        let selectors = Selectors { selector: self.pod_selector.clone(), field_selector };
        let pods = selectors.list(client, &kinds::POD, "").await?;
        let (mut victims, mut refused) = (Vec::new(), Vec::new());
        for pod in pods {
            match self.verdict(&pod.value) {
                Verdict::Evict => victims.push(pod),
                Verdict::Skip => {}
                Verdict::Refuse(why) => {
                    refused.push(format!("cannot delete {why}: {}/{}", pod.namespace, pod.name));
                }
            }
        }
        if refused.is_empty() { Ok(victims) } else { Err(CliError::local(refused.join("\n"))) }
    }

    fn verdict(&self, pod: &Value) -> Verdict {
        let ended = matches!(text(pod, "/status/phase"), "Succeeded" | "Failed");
        let owners = list(pod, "/metadata/ownerReferences");
        let mut controllers = owners.iter().filter(|one| one["controller"] == Value::Bool(true));
        let controller = controllers.next().map(|one| text(one, "/kind"));
        // In release 0.3 it was a Deployment, which needed no flag.
        let namespace = text(pod, "/metadata/namespace");
        let is_addon = owners.iter().any(|one| is_traefik(namespace, text(one, "/name")));
        let is_local = list(pod, "/spec/volumes").iter().any(|it| it.get("emptyDir").is_some());
        match controller {
            Some("DaemonSet") if self.ignore_daemonsets || is_addon => Verdict::Skip,
            Some("DaemonSet") => {
                Verdict::Refuse("DaemonSet-managed Pods (use --ignore-daemonsets to ignore)")
            }
            None if !ended && !self.force => {
                Verdict::Refuse("Pods that declare no controller (use --force to override)")
            }
            _ if is_local && !ended && !self.delete_emptydir_data => {
                Verdict::Refuse("Pods with local storage (use --delete-emptydir-data to override)")
            }
            _ => Verdict::Evict,
        }
    }

    /// All at once: each waits for its own budget.
    async fn empty(&self, client: &Client, pods: &[Object]) -> Result<()> {
        let results = futures::future::join_all(pods.iter().map(|pod| self.evict(client, pod)));
        results.await.into_iter().collect()
    }

    async fn evict(&self, client: &Client, pod: &Object) -> Result<()> {
        let kind = &kinds::POD;
        let options = DeleteOptions {
            uid: pod.uid.clone(),
            grace_seconds: self.grace_period,
            evict: !self.disable_eviction,
            ..DeleteOptions::default()
        };
        let (namespace, name) = (&pod.namespace, &pod.name);
        print::line(&format!("evicting pod {namespace}/{name}"))?;
        loop {
            match client.delete(kind, namespace, name, &options).await {
                Ok(_) => break,
                // Gone, or replaced by another one of that name.
                Err(error) if error.is_not_found() || error.is_conflict() => break,
                Err(error) if error.reason == "TooManyRequests" => {
                    eprintln!(
                        "error when evicting pods/{name:?} -n {namespace:?} (will retry): {error}"
                    );
                }
                Err(error) => return Err(error.into()),
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        while unless_absent(client.get(kind, namespace, name).await)?
            .is_some_and(|now| now.uid == pod.uid)
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        print::line(&format!("pod/{name} evicted"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::parse;

    fn verdict(flags: &str, pod: &Value) -> Verdict {
        parse::<Drain>(&format!("n1 {flags}")).unwrap().verdict(pod)
    }

    fn owned(kind: &str) -> Value {
        json!({"metadata": {"ownerReferences": [{"kind": kind, "controller": true}]}})
    }

    #[test]
    fn the_traefik_addon_needs_no_flag() {
        let mut pod = owned("DaemonSet");
        pod["metadata"]["ownerReferences"][0]["name"] = json!("traefik");
        assert!(matches!(verdict("", &pod), Verdict::Refuse(_)));
        pod["metadata"]["namespace"] = json!("traefik");
        assert_eq!(verdict("", &pod), Verdict::Skip);
    }

    #[test]
    fn what_needs_a_flag() {
        assert_eq!(verdict("", &owned("ReplicaSet")), Verdict::Evict);
        assert!(matches!(verdict("", &owned("DaemonSet")), Verdict::Refuse(_)));
        assert_eq!(verdict("--ignore-daemonsets", &owned("DaemonSet")), Verdict::Skip);
        assert!(matches!(verdict("", &json!({})), Verdict::Refuse(_)));
        assert_eq!(verdict("--force", &json!({})), Verdict::Evict);
        assert_eq!(verdict("", &json!({"status": {"phase": "Succeeded"}})), Verdict::Evict);
        let mut local = owned("ReplicaSet");
        local["spec"] = json!({"volumes": [{"name": "v", "emptyDir": {}}]});
        assert!(matches!(verdict("", &local), Verdict::Refuse(_)));
        assert_eq!(verdict("--delete-emptydir-data", &local), Verdict::Evict);
    }
}
