//! Quarantine: a member with damaged data runs on an empty scratch store and takes no part in Raft,
//! so that it can answer `status` and its peers while its own files stay closed.

use std::sync::Arc;
use std::time::Duration;

use quorate_net_util::Backoff;

use super::inspect::Findings;
use super::refill::refill;
use super::survey::{SURVEY_INTERVAL, Surveyor};
use crate::error::RaftStoreError;
use crate::membership::bootstrap::exit_as_revoked;
use crate::sign::Sign;
use crate::store::RaftStore;

/// The scratch store's directory, in the data directory.
pub(crate) const SCRATCH: &str = "scratch";
/// The longest pause after a failed transfer, each of which may move the whole state.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);

/// Background task that repairs the data directory, and then asks for a restart.
pub(crate) async fn run(
    store: Arc<RaftStore>,
    findings: Findings,
    mut surveyor: Surveyor,
    max_repairs: usize,
) {
    let report =
        |what: &str| store.report_damage(format!("its data is corrupt ({findings}); {what}"));
    if let Some(sign @ Sign::Contradicted { .. }) = store.journal.sign() {
        return store.report_damage(format!(
            "{sign}, so the other masters have lost writes. To keep this master's history, run \
             `quorate backup now`, stop all masters and run `quorate recover` on it; to keep theirs, \
             restart it with --rebuild"
        ));
    }
    while store.journal.recent_repairs() >= max_repairs {
        report(&format!(
            "it is left out after {max_repairs} repairs in 24 hours, because the disk of {} keeps \
             failing: stop it, replace the disk and run `quorate join`, or restart it with --rebuild \
             to try again",
            store.data_dir.display()
        ));
        tokio::time::sleep(MAX_RETRY_DELAY).await;
    }
    report("trying to repair it from the other masters");
    let mut backoff = Backoff::new(SURVEY_INTERVAL, MAX_RETRY_DELAY);
    loop {
        let delay = match refill(&store.data_dir, &findings, &mut surveyor).await {
            Ok(()) => break,
            Err(_) if store.peers.is_revoked() => return exit_as_revoked(&store),
            Err(RaftStoreError::NoCopy { obstacle, .. }) => {
                report(&obstacle);
                SURVEY_INTERVAL
            }
            Err(error) => {
                report(&format!("retrying the repair: {error}"));
                backoff.next_delay()
            }
        };
        tokio::time::sleep(delay).await;
    }
    match store.journal.record_success(findings.to_string()) {
        Ok(()) => store.restart.cancel(),
        Err(error) => store.fatal.signal(error.to_string()),
    }
}
