//! Splits large assignments into chunks. An agent limits the size of one message, and a stream's
//! buffer keeps the size of its largest message for as long as the session lasts.

use std::mem::take;
use std::sync::Arc;
use std::vec::IntoIter;

use prost::Message;
use quorate_proto::v1;

/// Target chunk size. A chunk can exceed it by up to one object, and the last also by the routes.
const CHUNK_BYTES: usize = 8 << 10;

/// The messages to send, in order. All but the last are `continued`. Each is built when it is due,
/// so a slow agent costs a pointer for each shared object.
pub(crate) struct Chunks {
    shared: IntoIter<Arc<v1::Object>>,
    set: IntoIter<v1::Object>,
    removed: IntoIter<v1::ObjectKey>,
    policies: IntoIter<v1::AssignedPolicy>,
    groups: IntoIter<v1::PeerGroup>,
    /// The other fields, which the last message carries.
    last: Option<v1::Assignments>,
}

impl Chunks {
    /// `shared` counts as part of `whole.set`.
    pub fn new(mut whole: v1::Assignments, shared: Vec<Arc<v1::Object>>) -> Self {
        let lists = whole.policies.as_mut().map(|all| (take(&mut all.set), take(&mut all.groups)));
        let (policies, groups) = lists.unwrap_or_default();
        Self {
            shared: shared.into_iter(),
            set: take(&mut whole.set).into_iter(),
            removed: take(&mut whole.removed).into_iter(),
            policies: policies.into_iter(),
            groups: groups.into_iter(),
            last: Some(whole),
        }
    }
}

impl Iterator for Chunks {
    type Item = v1::Assignments;

    fn next(&mut self) -> Option<Self::Item> {
        let mut free = CHUNK_BYTES;
        let shared = self.shared.by_ref().map(Arc::unwrap_or_clone);
        let set = fill(shared.chain(&mut self.set), &mut free);
        let removed = fill(&mut self.removed, &mut free);
        let policies = fill(&mut self.policies, &mut free);
        let groups = fill(&mut self.groups, &mut free);
        let mut chunk = match free {
            0 => v1::Assignments { continued: true, ..Default::default() },
            _ => self.last.take()?,
        };
        if !policies.is_empty() || !groups.is_empty() {
            let all = chunk.policies.get_or_insert_default();
            (all.set, all.groups) = (policies, groups);
        }
        Some(v1::Assignments { set, removed, ..chunk })
    }
}

/// Takes items until they have used up the `free` bytes.
fn fill<T: Message>(mut items: impl Iterator<Item = T>, free: &mut usize) -> Vec<T> {
    let mut taken = Vec::new();
    while *free > 0
        && let Some(item) = items.next()
    {
        *free = free.saturating_sub(item.encoded_len());
        taken.push(item);
    }
    taken
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_only_large_assignments_without_loss() {
        let object = v1::Object { json: vec![b' '; CHUNK_BYTES / 4].into(), ..Default::default() };
        let groups = vec![v1::PeerGroup::default()];
        let with = |count| v1::Assignments {
            term: 3,
            full: true,
            set: vec![object.clone(); count],
            policies: Some(v1::NetworkPolicies { groups: groups.clone(), ..Default::default() }),
            ..Default::default()
        };
        assert!(Chunks::new(with(3), Vec::new()).eq([with(3)]));

        let shared = with(41).set.into_iter().map(Arc::new).collect();
        let chunks: Vec<_> = Chunks::new(with(29), shared).collect();
        let (last, earlier) = chunks.split_last().unwrap();
        assert!(last.term == 3 && last.full && !last.continued && last.policies.is_some());
        assert!(earlier.iter().all(|it| it.continued));
        assert!(chunks.iter().all(|it| it.encoded_len() < 2 * CHUNK_BYTES));
        assert_eq!(chunks.iter().map(|chunk| chunk.set.len()).sum::<usize>(), 70);
        assert_eq!(chunks.iter().flat_map(|it| &it.policies).flat_map(|it| &it.groups).count(), 1);
    }
}
