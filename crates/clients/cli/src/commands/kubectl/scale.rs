//! The `scale` command: sets the replica count of a workload.

use std::time::Duration;

use clap::Args;
use quorate_client::{Client, PatchOptions, PatchType};
use quorate_objects::{Kind, duration};
use serde_json::json;

use crate::context::{Context, Selectors};
use crate::error::{CliError, Result};
use crate::json;
use crate::output::print;
use crate::resource::{self, reference};

pub(super) const SCALABLE: [&str; 4] =
    ["Deployment", "ReplicaSet", "ReplicationController", "StatefulSet"];
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Arguments of `quorate scale`.
#[derive(Args, Debug)]
pub struct Scale {
    /// Workloads to scale, for example `deploy/web` or `rs NAME`
    #[arg(required = true, value_name = "TYPE[/NAME] [NAME…]")]
    what: Vec<String>,
    /// Desired number of replicas
    #[arg(long)]
    replicas: u32,
    /// Scale only if the current replica count equals this value
    #[arg(long)]
    current_replicas: Option<u32>,
    /// How long to wait for the replicas to be ready; 0 means do not wait
    #[arg(long, default_value = "0s", value_parser = duration::parse)]
    timeout: Duration,
    #[command(flatten)]
    selectors: Selectors,
    /// Select all objects of the given types
    #[arg(long)]
    all: bool,
}

impl Scale {
    pub async fn run(self, context: &Context) -> Result<()> {
        self.selectors.check()?;
        let client = context.client()?;
        for target in resource::parse(&self.what)? {
            let kind = target.kind;
            if !SCALABLE.contains(&kind.kind) {
                return Err(CliError::local(format!("cannot scale a {}", kind.singular)));
            }
            let namespace = context.namespace_for(kind);
            let names = match target.name {
                Some(name) => vec![name.to_owned()],
                None if self.all || self.selectors.any() => {
                    let found = self.selectors.list(&client, kind, namespace).await?;
                    found.into_iter().map(|object| object.name).collect()
                }
                None => {
                    return Err(CliError::local("specify object names, a selector (-l) or --all"));
                }
            };
            for name in names {
                self.scale(&client, kind, namespace, &name).await?;
            }
        }
        Ok(())
    }

    async fn scale(&self, client: &Client, kind: &Kind, namespace: &str, name: &str) -> Result<()> {
        let mut options = PatchOptions::default();
        if let Some(expected) = self.current_replicas {
            let current = client.get(kind, namespace, name).await?;
            let actual = json::int(&current.value, "/spec/replicas");
            if actual != i64::from(expected) {
                return Err(CliError::local(format!(
                    "Expected replicas to be {expected}, was {actual}"
                )));
            }
            options.revision = current.revision;
        }
        let patch = json!({"spec": {"replicas": self.replicas}});
        client.patch(kind, namespace, name, PatchType::Merge, &patch, &options).await?;
        print::line(&format!("{} scaled", reference(kind, name)))?;
        if self.timeout.is_zero() {
            return Ok(());
        }
        let done = async {
            loop {
                let now = client.get(kind, namespace, name).await?.value;
                let ready = json::int(&now, "/status/readyReplicas");
                let all = json::int(&now, "/status/replicas");
                if ready == i64::from(self.replicas) && all == ready {
                    return Ok::<_, CliError>(());
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(self.timeout, done)
            .await
            .map_err(|_| CliError::local(format!("timed out waiting for {name:?} to be scaled")))?
    }
}
