//! Reassembly of assignments that the leader sends in chunks. Only complete assignments are
//! applied, so a pod never arrives without its ConfigMaps or its NetworkPolicies.

use quorate_proto::v1;
use quorate_proto::v1::master_message::Message as FromMaster;

/// Buffers one session's chunks until the last one arrives.
#[derive(Default)]
pub(super) struct Reassembly {
    set: Vec<v1::Object>,
    removed: Vec<v1::ObjectKey>,
    policies: Vec<v1::AssignedPolicy>,
    groups: Vec<v1::PeerGroup>,
}

impl Reassembly {
    /// Returns the message to act on, or `None` for a non-final chunk.
    pub fn receive(&mut self, mut message: FromMaster) -> Option<FromMaster> {
        match &mut message {
            FromMaster::Assignments(chunk) if chunk.continued => {
                let policies = chunk.policies.take().unwrap_or_default();
                self.set.append(&mut chunk.set);
                self.removed.append(&mut chunk.removed);
                self.policies.extend(policies.set);
                self.groups.extend(policies.groups);
                return None;
            }
            FromMaster::Assignments(last) => {
                let earlier = std::mem::take(self);
                last.set.extend(earlier.set);
                last.removed.extend(earlier.removed);
                if let Some(policies) = &mut last.policies {
                    policies.set.extend(earlier.policies);
                    policies.groups.extend(earlier.groups);
                }
            }
            // Discard partial assignments: the master has stopped sending, and starts over if it
            // becomes leader again.
            FromMaster::Leadership(_) => *self = Self::default(),
            _ => {}
        }
        Some(message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chunk(names: &[&str], groups: &[u64], continued: bool) -> FromMaster {
        let object = |name: &&str| v1::Object { name: (*name).into(), ..Default::default() };
        let group = |id: &u64| v1::PeerGroup { id: *id, ..Default::default() };
        let groups = groups.iter().map(group).collect();
        FromMaster::Assignments(v1::Assignments {
            set: names.iter().map(object).collect(),
            policies: Some(v1::NetworkPolicies { groups, ..Default::default() }),
            continued,
            ..Default::default()
        })
    }

    #[test]
    fn reassembles_chunks_unless_leadership_changes() {
        let mut session = Reassembly::default();
        assert_eq!(session.receive(chunk(&["a"], &[1], true)), None);
        assert!(session.receive(FromMaster::StatusAck(v1::StatusAck::default())).is_some());
        let whole = session.receive(chunk(&["b"], &[], false));
        assert_eq!(whole, Some(chunk(&["b", "a"], &[1], false)));

        assert_eq!(session.receive(chunk(&["stale"], &[2], true)), None);
        assert!(session.receive(FromMaster::Leadership(v1::Leadership::default())).is_some());
        assert_eq!(session.receive(chunk(&["c"], &[], false)), Some(chunk(&["c"], &[], false)));
    }
}
