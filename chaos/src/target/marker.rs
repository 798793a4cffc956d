//! Marker object, and the harness's bookkeeping of its own faults. The marker is a ConfigMap that
//! is created once and never deleted, so a master that reports it missing serves a different
//! cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, ensure};
use k8s_openapi::api::core::v1::ConfigMap;
use parking_lot::MutexGuard;
use quorate_client::{Client, PatchOptions, PatchType};
use quorate_objects::Typed;
use quorate_testkit::wait_for;
use serde_json::json;
use tokio::time::timeout;

use super::{ATTEMPT_TIMEOUT, CALL_TIMEOUT, Target, client};
use crate::damage::has_full_tolerance;
use crate::evidence::{Check, CheckKind};
use crate::objects::ensure_created;

const MARKER: &str = "quorate-chaos-founded";
/// Timeout for a write while a quorum runs, elections included.
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);

/// State that injected faults share with the observer and the checkers.
#[derive(Debug, Default)]
pub(crate) struct FaultState {
    /// Results of checks since the last window.
    pub(crate) checks: Vec<Check>,
    /// Masters that were started on an empty disk.
    pub(crate) empty_disks: BTreeSet<String>,
    /// The victim of each disk damage so far.
    pub(crate) damaged: Vec<String>,
    /// Counts the calls of [`FaultState::begin`].
    pub(crate) phase: u64,
    /// Is the harness's own list of masters and their processes out of date?
    pub(crate) masters_change: bool,
}

impl FaultState {
    /// Begins a phase: a status that spans two phases is not checked.
    pub(crate) fn begin(&mut self, masters_change: bool) {
        self.phase += 1;
        self.masters_change = masters_change;
    }
}

impl Target {
    pub(crate) fn fault_state(&self) -> MutexGuard<'_, FaultState> {
        self.fault_state.lock()
    }

    /// Records the result of a check.
    pub(crate) fn check(&self, kind: CheckKind, failure: Option<String>) {
        self.fault_state().checks.push(Check { kind, failure });
    }

    /// Creates the marker.
    pub(crate) async fn create_marker(&self) -> Result<()> {
        ensure_created(&self.observer()?, "the marker is created", WRITE_TIMEOUT, &marker()).await
    }

    /// Changes the marker through any master but `excluded`; returns the acknowledged revision.
    pub(crate) async fn write_without(&self, excluded: &str) -> Result<u64> {
        let mut file = self.cluster.file_behind_links()?;
        file.masters.retain(|master| master.name != excluded);
        let write = async || {
            file.masters.rotate_left(1);
            let patch = json!({"data": {"value": rand::random::<u64>().to_string()}});
            let (kind, options) = (<ConfigMap as Typed>::kind(), PatchOptions::default());
            let client = client(&file, CALL_TIMEOUT, ATTEMPT_TIMEOUT)?;
            let written = client.patch(kind, "default", MARKER, PatchType::Merge, &patch, &options);
            Ok(written.await?.revision)
        };
        Ok(wait_for("a write is acknowledged", WRITE_TIMEOUT, write).await?.0)
    }

    /// Waits until these masters have applied a new write.
    pub(crate) async fn wait_caught_up(&self, masters: &[String], limit: Duration) -> Result<()> {
        let revision = self.write_without("").await?;
        for name in masters {
            let client = self.observer_of(name)?;
            wait_for(&format!("{name} catches up"), limit, async || {
                let applied = client.status().await?.revision;
                ensure!(applied >= revision, "it has applied revision {applied} of {revision}");
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    /// See [`has_full_tolerance`].
    pub(crate) async fn has_full_tolerance(&self) -> Result<()> {
        let clients: Result<Vec<_>> =
            self.masters().iter().map(|it| self.observer_of(it)).collect();
        has_full_tolerance(&clients?).await
    }

    /// Masters that cannot take part: dead, paused, or on an empty disk.
    pub(crate) fn down(&self) -> BTreeSet<String> {
        let mut down = self.fault_state().empty_disks.clone();
        let is_down = |name: &String| {
            self.cluster.runs(name).is_ok_and(|runs| !runs) || self.cluster.is_paused(name)
        };
        down.extend(self.masters().into_iter().filter(is_down));
        down
    }
}

/// The marker's manifest.
#[must_use]
pub fn marker() -> serde_json::Value {
    let metadata = json!({"name": MARKER, "namespace": "default"});
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})
}

/// Does a linearizable read find the marker? `None` when it gets no answer.
pub async fn has_marker(client: &Client) -> Option<bool> {
    let read = client.get(<ConfigMap as Typed>::kind(), "default", MARKER);
    match timeout(ATTEMPT_TIMEOUT, read).await.ok()? {
        Ok(_) => Some(true),
        Err(error) => error.is_not_found().then_some(false),
    }
}
