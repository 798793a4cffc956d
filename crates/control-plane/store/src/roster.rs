//! The roster: what the operator has declared about the masters, as opposed to who votes right now.
//!
//! It is an ordinary key, so it needs no cluster version and is part of every snapshot. It names
//! masters, because a restore changes their IDs.

use std::collections::BTreeMap;

use prost::Message as _;

use crate::command::Command;
use crate::error::StoreError;
use crate::store::{Consistency, Member, Store};
use crate::types::{Compare, RangeRequest, Revision, TxnRequest};

const KEY: &str = "\0quorate/roster";
/// How often an update is repeated if another one comes first.
const MAX_ATTEMPTS: usize = 5;

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Roster {
    /// How many masters should vote. Where fewer are declared, standbys fill the seats. 0: unknown.
    #[prost(uint32, tag = "1")]
    pub voters: u32,
    /// Whether each master ran with `--standby` when the leader last saw it.
    #[prost(btree_map = "string, bool", tag = "2")]
    pub standbys: BTreeMap<String, bool>,
    /// The masters that autopilot has removed and that nothing has replaced, oldest first. A name is
    /// entered before the removal, so it may still be a member's.
    #[prost(string, repeated, tag = "3")]
    pub removed: Vec<String>,
}

impl Roster {
    /// A missing or undecodable record reads as empty, and the leader derives it again.
    ///
    /// # Errors
    /// As [`Store::range`].
    pub async fn read(store: &dyn Store, consistency: Consistency) -> Result<Self, StoreError> {
        Ok(Self::read_with_revision(store, consistency).await?.0)
    }

    async fn read_with_revision(
        store: &dyn Store,
        consistency: Consistency,
    ) -> Result<(Self, Revision), StoreError> {
        let record = store.range(RangeRequest::key(KEY), consistency).await?.kvs.pop();
        let record = record.unwrap_or_default();
        Ok((Self::decode(record.value).unwrap_or_default(), record.mod_revision))
    }

    /// Applies `change` atomically, and returns the roster as it was before. Writes nothing if it stays
    /// the same.
    ///
    /// # Errors
    /// As [`Store::propose`].
    pub async fn update(
        store: &dyn Store,
        change: impl Fn(&mut Self) + Send,
    ) -> Result<Self, StoreError> {
        for _ in 0..MAX_ATTEMPTS {
            let (old, revision) =
                Self::read_with_revision(store, Consistency::Linearizable).await?;
            let mut new = old.clone();
            change(&mut new);
            if new == old {
                return Ok(old);
            }
            let compare = vec![Compare::mod_revision(KEY, revision)];
            let txn = TxnRequest { compare, ..TxnRequest::put(KEY, new.encode_to_vec()) };
            let command = Command { essential: true, ..Command::from(txn) };
            if store.propose(command).await?.into_txn()?.succeeded {
                return Ok(old);
            }
        }
        Err(StoreError::Membership("the roster of masters keeps changing; try again".into()))
    }

    /// Whether `member` was declared a standby. If that is not known, its present role decides.
    #[must_use]
    pub fn is_standby(&self, member: &Member) -> bool {
        self.standbys.get(&member.name).copied().unwrap_or(member.standby)
    }
}
