//! Apply batch: decodes the committed log entries that are applied together, and estimates whether
//! they are too slow to apply on the Raft thread.

use std::io;

use openraft::storage::EntryResponder;
use quorate_store::{Command, drop_reads, single_operations};

use crate::raft::codec::{Malformed, decode_whole};
use crate::raft::types::{Entry, Payload, TypeConfig};

/// This many operations take much longer to apply than to hand off to another thread. While the
/// Raft thread is busy, it also cannot send followers the new commit index.
const MIN_OPERATIONS_TO_OFFLOAD: usize = 16;

pub(super) struct ApplyBatch {
    pub items: Vec<EntryResponder<TypeConfig>>,
    /// The decoded store entries, one per command.
    pub entries: Vec<quorate_store::Entry>,
    /// For each item, the number of `entries` decoded from it.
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

    /// Whether applying the batch on the Raft thread could noticeably delay followers. A single
    /// command may delete a million keys.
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
