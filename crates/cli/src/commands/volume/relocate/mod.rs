//! The `volume move` command: copies local PVCs to another node while their pods run, stops those for
//! the last copy, and has the leader swap the PVs.
//!
//! The source is only read. Until the commit, any failure just ends the operation.

mod leaving;
mod operation;
mod plan;
mod rsync;

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use quorate_objects::k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use quorate_objects::volume_access::{self, LEASE_SECONDS, Swap};
use quorate_objects::{duration, pod, storage};
use tokio::time::{Instant, sleep, timeout};

pub use self::leaving::{claims_on, move_all};
use self::operation::{Operation, POLL_INTERVAL};
use self::plan::{Source, Survey, list, local_node, name_of, unstoppable};
use self::rsync::{Holders, NO_SPACE, Pass};
use super::claim_name::parse_claim;
use super::request::check_masters;
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::output::progress::Progress;
use crate::output::{print, size};

const DEFAULT_MAX_STOP: &str = "15m";
/// How often the copy of a running volume is tried. Each attempt continues the previous one.
const MAX_ATTEMPTS: usize = 4;
const RETRY_DELAY: Duration = Duration::from_secs(3);
/// A copy that took longer is repeated before the pods stop, to catch up with their writes.
const CATCH_UP_AFTER: Duration = Duration::from_secs(5);
/// How long the command waits for the pods to be ready on their new node.
const READY_TIMEOUT: Duration = Duration::from_secs(120);
const READY_POLL_INTERVAL: Duration = Duration::from_millis(300);
/// Bytes between updates of the progress line.
const PROGRESS_STEP: u64 = 1 << 20;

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
    #[arg(long, default_value = DEFAULT_MAX_STOP, value_name = "DURATION", value_parser = duration::parse)]
    max_stop: Duration,
    /// Delete pods instead of evicting them, bypassing PodDisruptionBudgets
    #[arg(long)]
    disable_eviction: bool,
}

/// A PVC and its copy.
struct Transfer<'a> {
    source: &'a Source,
    staging: PersistentVolumeClaim,
    holders: Holders,
}

impl Move {
    pub async fn run(self, context: &Context) -> Result<()> {
        let operation = Operation::new(&context.client()?, context.namespace());
        tokio::select! {
            result = Box::pin(self.execute(&operation)) => result,
            _ = tokio::signal::ctrl_c() => {
                Box::pin(operation.end()).await?;
                Err(CliError::local("interrupted; `quorate get pods -o wide` shows on which node the PVC's pods run"))
            }
        }
    }

    async fn execute(&self, operation: &Operation) -> Result<()> {
        let names = self.claims.iter().map(|name| name.strip_prefix("pvc/").unwrap_or(name));
        let names: BTreeSet<String> = names.map(str::to_owned).collect();
        let survey =
            Box::pin(Survey::read(&operation.client, &operation.namespace, &self.to)).await?;
        let sources = survey.plan(&names, &self.to).map_err(CliError::local)?;
        let moving: BTreeSet<String> =
            sources.iter().map(|one| name_of(&one.claim.metadata).to_owned()).collect();
        for name in names.difference(&moving) {
            print::line(&format!("persistentvolumeclaim/{name} is already on node {}", self.to))?;
        }
        if sources.is_empty() {
            return Ok(());
        }
        Box::pin(self.check(operation, &survey, &moving)).await?;
        let progress = &mut Progress::new();
        Box::pin(self.switch(operation, &sources, &moving, progress)).await?;
        let ready = survey.pods_of(&moving).filter(|object| pod::is_ready(object)).count();
        Box::pin(self.wait_for_pods(operation, &moving, ready, progress)).await?;
        for source in &sources {
            let name = name_of(&source.claim.metadata);
            print::line(&format!("persistentvolumeclaim/{name} moved to node {}", self.to))?;
            let old = survey.volumes.iter().find(|old| name_of(&old.metadata) == source.volume);
            let policy = old.and_then(|old| old.spec.clone()?.persistent_volume_reclaim_policy);
            if policy.as_deref() != Some("Delete") {
                let Source { volume, node, .. } = source;
                print::line(&format!("kept the old data on node {node}: PV {volume} is retained"))?;
            }
        }
        Ok(())
    }

    /// Checks that the masters know moves, and will let the pods be stopped.
    async fn check(
        &self,
        operation: &Operation,
        survey: &Survey,
        names: &BTreeSet<String>,
    ) -> Result<()> {
        Box::pin(check_masters(&operation.client)).await?;
        for object in survey.pods_of(names) {
            operation.stop(object, !self.disable_eviction, true).await?;
        }
        Ok(())
    }

    /// Carries the operation out, or ends it.
    async fn switch(
        &self,
        operation: &Operation,
        sources: &[Source],
        names: &BTreeSet<String>,
        progress: &mut Progress,
    ) -> Result<()> {
        let mut commit = Vec::new();
        let prepared = async {
            Box::pin(operation.begin()).await?;
            let copies = tokio::select! {
                copies = Box::pin(self.copy(operation, sources, names, progress)) => copies?,
                error = Box::pin(operation.keep_alive()) => return Err(error),
            };
            let swaps: Vec<Swap> = copies.iter().map(Transfer::swap).collect();
            commit = copies;
            operation.commit(&swaps).await
        };
        let prepared: Result<()> = Box::pin(prepared).await;
        // A commit whose answer was lost may have taken effect, so the PVCs decide.
        match Box::pin(operation.end()).await {
            Ok(true) => Box::pin(operation.finished()).await?,
            Ok(false) => {}
            Err(error) => {
                let error = prepared.err().unwrap_or(error);
                return Err(CliError::Plain(format!(
                    "{error}\nThe leader finishes or abandons the move within {LEASE_SECONDS} s. Run \
                     the command again to see where the PVC is."
                )));
            }
        }
        let mut is_moved = !commit.is_empty();
        for Transfer { source, staging, .. } in &commit {
            let name = name_of(&source.claim.metadata);
            let now = operation.client.get_as(&operation.namespace, name).await?;
            is_moved &= storage::volume_of(&now) == storage::volume_of(staging);
        }
        if is_moved {
            progress.step(&format!("Switched to node {}", self.to));
            return Ok(());
        }
        let changed = || CliError::local("a PVC was changed or deleted during the move");
        let error = prepared.err().unwrap_or_else(changed);
        Err(CliError::Plain(format!("{error}\nNothing was moved; the pods stay on their node.")))
    }

    /// Leaves a verified copy of each PVC on the target, with the pods stopped.
    async fn copy<'a>(
        &self,
        operation: &Operation,
        sources: &'a [Source],
        names: &BTreeSet<String>,
        progress: &mut Progress,
    ) -> Result<Vec<Transfer<'a>>> {
        let (mut copies, mut needed) = (Vec::new(), 0_u64);
        for source in sources {
            let staging = Box::pin(self.stage(operation, source)).await?;
            let holders = Box::pin(self.start_holders(operation, source, &staging)).await?;
            let (used, free) = Box::pin(holders.space(operation)).await?;
            // rsync writes a changed file beside its old copy, and the pods go on writing.
            needed = needed.saturating_add(used).saturating_add(used / 10);
            if needed > free {
                let (needed, free) = (size::bytes(needed), size::bytes(free));
                return Err(CliError::local(format!(
                    "the move needs {needed}, and node {} has {free} left before it evicts pods; \
                     free disk space there",
                    self.to
                )));
            }
            copies.push(Transfer { source, staging, holders });
        }
        for copy in &mut copies {
            Box::pin(self.copy_live(operation, copy, progress)).await?;
        }
        for source in sources {
            Box::pin(operation.hold(name_of(&source.claim.metadata), &source.volume)).await?;
        }
        let mut are_gone = Box::pin(self.stop_pods(operation, names)).await?;
        let had_pods = !are_gone;
        let stopped = async {
            while !are_gone {
                sleep(POLL_INTERVAL).await;
                are_gone = Box::pin(self.stop_pods(operation, names)).await?;
            }
            if had_pods {
                progress.step("Stopped the pods");
            }
            for copy in &copies {
                copy.pass(operation, Pass::Final, progress).await?;
                copy.pass(operation, Pass::Check, progress).await?;
                Box::pin(copy.holders.flush(operation)).await?;
                progress.step(&format!("Verified {}", name_of(&copy.source.claim.metadata)));
            }
            Ok::<(), CliError>(())
        };
        timeout(self.max_stop, Box::pin(stopped)).await.map_err(|_| {
            CliError::local(format!("the pods were stopped for --max-stop {:?}", self.max_stop))
        })??;
        Ok(copies)
    }

    /// A staging PVC whose volume is certain to be new, because rsync deletes what it finds there.
    async fn stage(&self, operation: &Operation, source: &Source) -> Result<PersistentVolumeClaim> {
        let staging = Box::pin(operation.stage(&source.claim, &self.to)).await?;
        let name = storage::volume_of(&staging).unwrap_or_default();
        let volume: PersistentVolume = operation.client.get_as("", name).await?;
        let is_new = name.strip_prefix("pvc-") == staging.metadata.uid.as_deref();
        if is_new && local_node(&volume) == Some(self.to.as_str()) {
            return Ok(staging);
        }
        Err(CliError::local(format!(
            "the PVC's StorageClass gave the PV {name}, which is not a new volume on node {}",
            self.to
        )))
    }

    async fn start_holders(
        &self,
        operation: &Operation,
        source: &Source,
        staging: &PersistentVolumeClaim,
    ) -> Result<Holders> {
        let (source, target) = futures::future::try_join(
            Box::pin(operation.start_holder(name_of(&source.claim.metadata), &source.node, true)),
            Box::pin(operation.start_holder(name_of(&staging.metadata), &self.to, false)),
        )
        .await?;
        Ok(Holders { source, target })
    }

    async fn copy_live(
        &self,
        operation: &Operation,
        copy: &mut Transfer<'_>,
        progress: &mut Progress,
    ) -> Result<()> {
        let start = Instant::now();
        for attempt in 1.. {
            let mut copied = copy.pass(operation, Pass::Live, progress).await;
            if copied.is_ok() && start.elapsed() >= CATCH_UP_AFTER {
                copied = copy.pass(operation, Pass::Live, progress).await;
            }
            match copied {
                Ok(()) => break,
                // A full disk harms the target's other pods, so the copy must go at once.
                Err(error) if attempt == MAX_ATTEMPTS || error.message().contains(NO_SPACE) => {
                    return Err(error);
                }
                Err(error) => progress.note(&format!("warning: {}; continuing", error.message())),
            }
            sleep(RETRY_DELAY).await;
            // The rsync of a broken stream may still be writing.
            Box::pin(operation.remove_holder(&copy.holders.target)).await?;
            Box::pin(operation.remove_holder(&copy.holders.source)).await?;
            copy.holders =
                Box::pin(self.start_holders(operation, copy.source, &copy.staging)).await?;
        }
        // This leaves little to flush while the pods are stopped.
        Box::pin(copy.holders.flush(operation)).await?;
        progress.step(&format!("Copied {}", name_of(&copy.source.claim.metadata)));
        Ok(())
    }

    /// Evicts the pods of held PVCs. Returns whether the agent has confirmed that none is left.
    async fn stop_pods(&self, operation: &Operation, names: &BTreeSet<String>) -> Result<bool> {
        let pods = placed_pods(operation, names).await?;
        if let Some(why) = pods.iter().find_map(unstoppable) {
            return Err(CliError::local(why));
        }
        for object in pods.iter().filter(|object| !pod::is_deleting(object)) {
            operation.stop(object, !self.disable_eviction, false).await?;
        }
        Ok(pods.is_empty())
    }

    async fn wait_for_pods(
        &self,
        operation: &Operation,
        names: &BTreeSet<String>,
        wanted: usize,
        progress: &mut Progress,
    ) -> Result<()> {
        if wanted == 0 {
            return Ok(());
        }
        progress.waiting("Waiting for the pods");
        let deadline = Instant::now() + READY_TIMEOUT;
        while Instant::now() < deadline {
            let pods = placed_pods(operation, names).await?;
            if pods.iter().filter(|object| pod::is_ready(object)).count() >= wanted {
                progress.step("The pods are ready");
                return Ok(());
            }
            sleep(READY_POLL_INTERVAL).await;
        }
        progress.note("warning: the pods are not ready yet; `quorate why pod/NAME` says why");
        Ok(())
    }
}

impl Transfer<'_> {
    async fn pass(&self, operation: &Operation, pass: Pass, progress: &mut Progress) -> Result<()> {
        let (name, mut total) = (name_of(&self.source.claim.metadata), 0);
        let sent = |bytes: usize| {
            total += bytes as u64;
            let sent = size::bytes(total - total % PROGRESS_STEP);
            progress.waiting(&format!("Copying {name}: {sent} sent"));
        };
        Box::pin(self.holders.copy(operation, pass, sent)).await
    }

    fn swap(&self) -> Swap {
        Swap {
            claim: name_of(&self.source.claim.metadata).to_owned(),
            from: self.source.volume.clone(),
            staging: name_of(&self.staging.metadata).to_owned(),
        }
    }
}

/// The pods of the PVCs that are on a node, and have not ended.
async fn placed_pods(operation: &Operation, names: &BTreeSet<String>) -> Result<Vec<Pod>> {
    let mut pods: Vec<Pod> = Box::pin(list(&operation.client, &operation.namespace, "")).await?;
    pods.retain(|object| {
        let uses = names.iter().any(|name| volume_access::is_user(object, name));
        uses && pod::node_name(object).is_some() && !pod::is_terminal(object)
    });
    Ok(pods)
}
