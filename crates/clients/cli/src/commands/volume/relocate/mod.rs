//! The `volume move` command: has the leader move local PVCs, and waits for their pods.

mod leaving;

use std::time::Duration;

use clap::Args;
use quorate_client::{Client, ListOptions};
use quorate_objects::k8s_openapi::api::core::v1::Pod;
use quorate_objects::own::operation::{Move as Spec, Work};
use quorate_objects::{duration, pod, volume_access};
use tokio::time::{Instant, sleep};

pub use self::leaving::{claims_on, move_all};
use super::claim_name::parse_claim;
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::operation;
use crate::output::progress::Progress;

/// How long the command waits for the pods to be ready on their new node.
const READY_TIMEOUT: Duration = Duration::from_secs(120);
const READY_POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Arguments of `quorate volume move`.
#[derive(Args, Debug)]
pub struct Move {
    /// The PVCs; those that one pod uses must be moved together
    #[arg(required = true, value_name = "PVC", value_parser = parse_claim)]
    claims: Vec<String>,
    /// The node to move them to
    #[arg(long, value_name = "NODE")]
    to: String,
    /// Give up and restart the pods on their old node if they are stopped for longer than this
    #[arg(long, default_value = "15m", value_name = "DURATION", value_parser = duration::parse)]
    max_stop: Duration,
    /// Delete pods instead of evicting them, bypassing PodDisruptionBudgets
    #[arg(long)]
    disable_eviction: bool,
}

impl Move {
    pub async fn run(self, context: &Context) -> Result<()> {
        let (force, timeout_seconds) =
            (Some(self.disable_eviction), operation::seconds(self.max_stop));
        let spec = Spec { force, timeout_seconds, ..spec_of(self.claims, &self.to) };
        Box::pin(execute(&context.client()?, context.namespace(), spec)).await
    }
}

fn spec_of(mut claims: Vec<String>, node: &str) -> Spec {
    claims.sort();
    claims.dedup();
    Spec { claims, node: node.to_owned(), ..Spec::default() }
}

async fn execute(client: &Client, namespace: &str, spec: Spec) -> Result<()> {
    let mut progress = Progress::new();
    let wanted = ready_pods(client, namespace, &spec).await?;
    let status = operation::attempt(client, namespace, Work::MoveVolumes(spec.clone())).await?;
    if let Some(why) = status.error {
        return Err(CliError::local(format!(
            "{why}\nNothing was moved; the pods stay on their node."
        )));
    }
    if wanted == 0 || status.sources.is_empty() {
        return Ok(());
    }
    progress.waiting("Waiting for the pods");
    let deadline = Instant::now() + READY_TIMEOUT;
    while Instant::now() < deadline {
        if ready_pods(client, namespace, &spec).await? >= wanted {
            progress.step("The pods are ready");
            return Ok(());
        }
        sleep(READY_POLL_INTERVAL).await;
    }
    progress.note("warning: the pods are not ready yet; `quorate why pod/NAME` says why");
    Ok(())
}

async fn ready_pods(client: &Client, namespace: &str, spec: &Spec) -> Result<usize> {
    let options = ListOptions { namespace: namespace.to_owned(), ..ListOptions::default() };
    let pods = Box::pin(client.list_as::<Pod>(&options)).await?;
    let users = pods.iter().filter(|it| volume_access::is_placed_user(it, &spec.claims));
    Ok(users.filter(|it| pod::is_ready(it)).count())
}
