//! The `compact` command: discards the revision history and reclaims disk space on one master at a
//! time.

use std::time::Duration;

use clap::Args;

use crate::context::Context;
use crate::error::{CliError, Result};
use crate::output::print;
use crate::output::size::bytes;

/// How long one master may take. It rewrites its whole state.
const COMPACT_TIMEOUT: Duration = Duration::from_secs(1_800);

/// Arguments of `quorate compact`.
#[derive(Args, Debug)]
pub struct Compact {}

impl Compact {
    pub async fn run(self, context: &Context) -> Result<()> {
        let client = context.client()?;
        let (mut revision, mut problems) = (0, Vec::new());
        for master in client.members().await? {
            let remedy = super::members::standby_remedy(&master);
            let name = &master.name;
            let compact = async {
                // The long timeout is for the work, not for a master that is cut off.
                let probe = client.of_member(&master, context.timeout())?.probe().await?;
                if !probe.read_error.is_empty() {
                    return Ok(Err(probe.read_error));
                }
                client.of_member(&master, COMPACT_TIMEOUT)?.compact(revision).await.map(Ok)
            };
            match compact.await {
                Ok(Ok(done)) => {
                    revision = done.revision;
                    let (before, after) = (bytes(done.bytes_before), bytes(done.bytes_after));
                    let quota = bytes(done.quota_bytes);
                    print::line(&format!("{name}: {before} -> {after} (quota {quota})"))?;
                    if done.bytes_after >= done.quota_bytes {
                        problems.push(format!(
                            "{name} is still over its storage quota: delete more objects, or \
                             raise --size-budget-mb"
                        ));
                    }
                }
                Ok(Err(reason)) => problems.push(format!("{name} was not compacted: {reason}")),
                Err(error) => {
                    problems.push(format!("{name} was not compacted: {}{remedy}", error.brief()))
                }
            }
        }
        if revision > 0 {
            print::line(&format!("discarded the history before revision {revision}"))?;
        }
        if problems.is_empty() { Ok(()) } else { Err(CliError::local(problems.join("\n  "))) }
    }
}
