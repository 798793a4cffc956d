//! Backups, restores and moves of volumes, for programs and data that know no Operation or VolumeBackup.

mod leases;
mod migration;
mod requests;

use std::sync::Arc;

use quorate_controllers::framework::{Context, Controller};

pub(crate) use self::migration::migrate;
pub use self::migration::reset_record_copy;
pub(crate) use self::requests::confirm_switch;

pub(crate) fn adapters(context: &Arc<Context>) -> Vec<Arc<dyn Controller>> {
    vec![
        Arc::new(requests::Requests::new(Arc::clone(context))),
        Arc::new(leases::VolumeLeases::new(Arc::clone(context))),
    ]
}

/// The options of a leader that migrates, and runs the adapters.
#[cfg(test)]
fn options() -> quorate_controllers::LeaderOptions {
    quorate_controllers::LeaderOptions {
        compat: Some(crate::HOOKS),
        ..quorate_controllers::fake::options()
    }
}
