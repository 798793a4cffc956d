//! The report of cached objects, from which a new leader works out what to send.

use quorate_proto::cursor::Cursor;
use quorate_proto::v1;

use super::Assignments;

/// Size limit of the list of cached objects sent to a master, which accepts messages twice as
/// large.
const MAX_HOLDING_BYTES: usize = 1 << 20;
/// Encoded size of one entry of that list apart from its names: lengths and the revision.
const HELD_OVERHEAD_BYTES: usize = 32;

impl Assignments {
    /// Reports the cached objects to a leader; `None` if the list is too large for one message. Its
    /// term is not adopted, because only assignments show which cluster the leader belongs to.
    #[must_use]
    pub fn holding(&self, term: u64) -> Option<v1::Holding> {
        let (mut cursor, mut objects) = (Cursor::default(), Vec::new());
        for record in self.records() {
            if Cursor::covers(&record.header.kind) {
                cursor.insert(record.json());
            } else {
                objects.push(record.held());
            }
        }
        let fits = objects.iter().map(size).sum::<usize>() <= MAX_HOLDING_BYTES;
        fits.then(|| v1::Holding { term, objects, cursor: cursor.encode() })
    }
}

/// An upper estimate of the entry's encoded size, in bytes.
fn size(held: &v1::Held) -> usize {
    let kind = held.kind.as_ref().map_or(0, |kind| kind.api_version.len() + kind.kind.len());
    kind + held.namespace.len() + held.name.len() + held.uid.len() + HELD_OVERHEAD_BYTES
}
