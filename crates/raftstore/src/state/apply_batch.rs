//! Apply batch: decodes the committed log entries that are applied together, and estimates whether
//! they are too slow to apply on the Raft thread.

use std::io;

use openraft::storage::EntryResponder;
use quorate_store::{Command, drop_reads, single_operations};

use crate::raft::codec::{Malformed, decode_whole};
use crate::raft::types::{Entry, Payload, TypeConfig};

/// So many operations take much longer to apply than to pass on to another thread; and until
/// Raft's own is free, followers do not hear that they may apply them, too.
const MIN_OPERATIONS_TO_OFFLOAD: usize = 16;

/// What is applied in one batch.
pub(super) struct ApplyBatch {
    pub items: Vec<EntryResponder<TypeConfig>>,
    /// What they are to the store: each command on its own.
    pub entries: Vec<quorate_store::Entry>,
    /// How many of `entries` each item is.
    pub counts: Vec<usize>,
}

impl ApplyBatch {
    pub fn decode(items: Vec<EntryResponder<TypeConfig>>) -> io::Result<Self> {
        let mut entries = Vec::with_capacity(items.len());
        let mut counts = Vec::with_capacity(items.len());
        for (entry, responder) in &items {
            let first = entries.len();
            counts.push(store_entries(entry, &mut entries)?);
            if responder.is_none() {
                entries[first..].iter_mut().filter_map(|e| e.command.as_mut()).for_each(drop_reads);
            }
        }
        Ok(Self { items, entries, counts })
    }

    /// Would followers notice when the thread that talks to them applied it? One command may delete
    /// a million keys.
    pub fn may_take_long(&self) -> bool {
        let commands = self.entries.iter().filter_map(|entry| entry.command.as_ref());
        let operations: Option<usize> = commands.map(single_operations).sum();
        operations.is_none_or(|operations| operations >= MIN_OPERATIONS_TO_OFFLOAD)
    }
}

fn store_entries(entry: &Entry, entries: &mut Vec<quorate_store::Entry>) -> io::Result<usize> {
    let (term, index) = (entry.log_id.leader_id.term, entry.log_id.index);
    let Payload::Normal(proposal) = &entry.payload else {
        entries.push(quorate_store::Entry { term, index, command: None });
        return Ok(1);
    };
    let commands = proposal.commands().map_err(|_| Malformed("log entry"))?;
    let count = commands.len();
    entries.reserve(count);
    for command in commands {
        let command = Some(decode_whole::<Command>(command)?);
        entries.push(quorate_store::Entry { term, index, command });
    }
    Ok(count)
}

pub(super) fn payload_bytes(entry: &Entry) -> usize {
    match &entry.payload {
        Payload::Normal(proposal) => proposal.0.len(),
        Payload::Blank | Payload::Membership(_) => 0,
    }
}

#[cfg(test)]
#[path = "apply_batch_test.rs"]
mod tests;
