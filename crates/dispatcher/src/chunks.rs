//! Splits large assignments into chunks, because an agent limits the size of one message.

use std::mem::take;

use prost::Message;
use quorate_proto::v1;

/// Target chunk size. A chunk can exceed it by up to one object.
const CHUNK_BYTES: usize = 4 << 20;

/// The messages to send, in order. All but the last are `continued`.
pub(crate) fn split(mut whole: v1::Assignments) -> Vec<v1::Assignments> {
    if whole.encoded_len() <= CHUNK_BYTES {
        return vec![whole];
    }
    let mut chunks = Chunks::default();
    chunks.add(take(&mut whole.set), |chunk| &mut chunk.set);
    chunks.add(take(&mut whole.removed), |chunk| &mut chunk.removed);
    if let Some(all) = &mut whole.policies {
        chunks.add(take(&mut all.set), |chunk| &mut chunk.policies.get_or_insert_default().set);
        let groups = take(&mut all.groups);
        chunks.add(groups, |chunk| &mut chunk.policies.get_or_insert_default().groups);
    }
    chunks.messages.push(whole);
    chunks.messages
}

#[derive(Default)]
struct Chunks {
    messages: Vec<v1::Assignments>,
    /// Remaining capacity of the last message, in bytes.
    free: usize,
}

impl Chunks {
    fn add<T: Message>(&mut self, items: Vec<T>, list: fn(&mut v1::Assignments) -> &mut Vec<T>) {
        for item in items {
            if self.free == 0 {
                self.messages.push(v1::Assignments { continued: true, ..Default::default() });
                self.free = CHUNK_BYTES;
            }
            self.free = self.free.saturating_sub(item.encoded_len());
            if let Some(chunk) = self.messages.last_mut() {
                list(chunk).push(item);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_only_large_assignments_without_loss() {
        let object = v1::Object { json: vec![b' '; 1 << 20].into(), ..Default::default() };
        let groups = vec![v1::PeerGroup::default()];
        let with = |count| v1::Assignments {
            term: 3,
            full: true,
            set: vec![object.clone(); count],
            policies: Some(v1::NetworkPolicies { groups: groups.clone(), ..Default::default() }),
            ..Default::default()
        };
        assert!(split(with(3)) == [with(3)]);

        let mut chunks = split(with(70));
        let last = chunks.pop().unwrap_or_default();
        assert!(last.term == 3 && last.full && !last.continued && last.policies.is_some());
        assert!(chunks.iter().all(|it| it.continued && it.encoded_len() < 2 * CHUNK_BYTES));
        assert_eq!(chunks.iter().map(|chunk| chunk.set.len()).sum::<usize>(), 70);
        assert_eq!(chunks.iter().flat_map(|it| &it.policies).flat_map(|it| &it.groups).count(), 1);
    }
}
