//! The check that a workload's PVCs are neither being deleted nor being restored.

use quorate_cli::error::{CliError, Result};
use quorate_client::Object;
use quorate_objects::volume_backup::RESTORE;
use quorate_release::health::blocker;
use serde_json::Value;

use super::earlier::is_live;
use crate::claims::{is_placed, listed_by};
use crate::deployed::{annotation, is_terminating};
use crate::volumes::kept_by_user;

/// Checks that replacing a workload's pods completes no deletion of a volume, and overtakes no restore.
pub fn check_settled(workload: &Value, claims: &[Object], pods: &[Object]) -> Result<()> {
    let live: Vec<&Object> = pods.iter().filter(|pod| is_live(pod)).collect();
    for claim in listed_by(workload, claims) {
        let (name, namespace) = (&claim.name, &claim.namespace);
        if is_terminating(claim) && kept_by_user(&live, name).is_some() {
            return Err(CliError::local(format!(
                "the PVC {name} was deleted, and goes as soon as its pods stop; to keep its data, run \
                 `quorate volume backup -n {namespace} {name}`, `quorate compose down`, `quorate \
                 volume restore -n {namespace} {name}` and `quorate compose up`"
            )));
        }
        if !is_placed(claim) && annotation(&claim.value, RESTORE).is_some() {
            let why = blocker(&claim.value);
            let why = why.as_deref().unwrap_or("run this command again when that has finished");
            return Err(CliError::local(format!("the PVC {name} is being restored; {why}")));
        }
    }
    Ok(())
}
