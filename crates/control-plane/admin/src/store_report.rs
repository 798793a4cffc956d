//! The findings about a master's own store.

use quorate_health::control_plane::{codes, own};
use quorate_health::{Code, Subject};
use quorate_proto::v1::StatusResponse;
use quorate_store::{StoreStatus, StoreUsage, StoreWarning};

/// Adds the store's warnings, and its use of the quota, to a master's status.
pub fn report_store(store: &StoreStatus, usage: StoreUsage, status: &mut StatusResponse) {
    let name = &store.name;
    for (warning, text) in &store.warnings {
        let finding = |code: &Code| code.finding(Subject::master(name), format!("{name}: {text}"));
        let finding = match warning {
            StoreWarning::Repaired => finding(&codes::MASTER_REPAIRED),
            StoreWarning::PossibleLoss => finding(&codes::POSSIBLE_DATA_LOSS),
            StoreWarning::ScrubFailed => finding(&codes::SCRUB_FAILING),
            // The text ends with the remedy.
            StoreWarning::VoteWithheld => finding(&codes::VOTE_WITHHELD).with_remedy(""),
        };
        own::report(status, finding);
    }
    if let Some(finding) = own::store_usage(name, usage.state_bytes, usage.budget_bytes) {
        own::report(status, finding);
    }
}
