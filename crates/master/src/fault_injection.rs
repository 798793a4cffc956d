//! Deliberate defects of the store, and access to its options. Compiled only with the cargo feature
//! `fault-injection`.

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
#[error("expected skip-sync, early-acknowledgement, ignore-fence or trust-log")]
pub struct UnknownDefect;

/// Breaks the store of every master in this process.
///
/// # Errors
/// When no defect has that name.
pub fn inject_defect(name: &str) -> Result<(), UnknownDefect> {
    let defect = match name {
        "skip-sync" => Defect::SkipSync,
        "early-acknowledgement" => Defect::EarlyAcknowledgement,
        "ignore-fence" => Defect::IgnoreFence,
        "trust-log" => Defect::TrustLog,
        _ => return Err(UnknownDefect),
    };
    tracing::error!(?defect, "FAULT INJECTION: the store is broken on purpose");
    defect.inject();
    Ok(())
}
