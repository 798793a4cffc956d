//! Deliberate defects of the store, the planner and operations, and access to the store's options. Compiled only with the cargo feature
//! `fault-injection`.

use std::fs;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use quorate_controllers::operations::{OperationOptions, StepError};
use quorate_planner::{Cluster, Presence, Role};
use quorate_raftstore::{Defect, Options};

use crate::MasterOptions;

impl MasterOptions {
    /// For options that have no flag, so that a short test can reach what is rare in production.
    pub fn store_options(&mut self) -> &mut Options {
        &mut self.store_options
    }
}

/// A name that [`inject_defect`] does not know.
#[derive(Debug, thiserror::Error)]
#[error(
    "expected skip-sync, early-acknowledgement, ignore-fence, trust-log, keep-vote, own-links or remove-unheard"
)]
pub struct UnknownDefect;

/// Breaks the store or the planner of every master in this process.
///
/// # Errors
/// When no defect has that name.
pub fn inject_defect(name: &str) -> Result<(), UnknownDefect> {
    match name {
        "skip-sync" => Defect::SkipSync.inject(),
        "early-acknowledgement" => Defect::EarlyAcknowledgement.inject(),
        "ignore-fence" => Defect::IgnoreFence.inject(),
        "trust-log" => Defect::TrustLog.inject(),
        "keep-vote" => _ = PLANNER_DEFECT.set(keep_vote),
        "own-links" => _ = PLANNER_DEFECT.set(own_links),
        "remove-unheard" => _ = PLANNER_DEFECT.set(remove_unheard),
        _ => return Err(UnknownDefect),
    }
    tracing::error!(defect = name, "FAULT INJECTION: the master is broken on purpose");
    Ok(())
}

/// Falsifies the planner's input.
static PLANNER_DEFECT: OnceLock<fn(&mut Cluster)> = OnceLock::new();

pub(crate) fn mislead_planner(cluster: &mut Cluster) {
    if let Some(falsify) = PLANNER_DEFECT.get() {
        falsify(cluster);
    }
}

/// Roles follow history, so a borrowed vote never returns.
fn keep_vote(cluster: &mut Cluster) {
    cluster.masters.iter_mut().for_each(|it| it.declared_standby = Some(it.role == Role::Standby));
}

/// Only the leader's links are known.
fn own_links(cluster: &mut Cluster) {
    let leader = cluster.leader;
    cluster.masters.iter_mut().filter(|it| it.id != leader).for_each(|it| it.unreachable.clear());
}

/// A master that does not serve the leader is taken for dead.
fn remove_unheard(cluster: &mut Cluster) {
    cluster
        .masters
        .iter_mut()
        .filter(|it| !it.is_serving)
        .for_each(|it| it.presence = Presence::Stopped);
}

/// Names a directory that all masters share. Its file `fault` has the words `kill`, `kill-undo` or
/// `repeat`, or the name of a step that is to fail. Each fault is injected once, after the
/// step has taken effect, and leaves the file `OPERATION.STEP.FAULT`.
const STEP_FAULTS: &str = "QUORATE_STEP_FAULTS";

pub(crate) fn break_steps(options: OperationOptions) -> OperationOptions {
    let Some(dir) = std::env::var_os(STEP_FAULTS).map(PathBuf::from) else { return options };
    let after_step = move |operation: &str, step: &str| {
        let words = fs::read_to_string(dir.join("fault")).unwrap_or_default();
        let is_due = |word: &str, fault: &str| {
            words.split_whitespace().any(|given| given == word)
                && fs::File::create_new(dir.join(format!("{operation}.{step}.{fault}"))).is_ok()
        };
        if is_due(if step.starts_with("Undo") { "kill-undo" } else { "kill" }, "kill") {
            tracing::error!(operation, step, "FAULT INJECTION: the leader dies");
            std::process::abort();
        } else if is_due("repeat", "repeat") {
            Err(StepError::retry("injected repetition"))
        } else if is_due(step, "fail") {
            Err(StepError::failed("injected failure"))
        } else {
            Ok(())
        }
    };
    OperationOptions { after_step: Some(Arc::new(after_step)), ..options }
}
