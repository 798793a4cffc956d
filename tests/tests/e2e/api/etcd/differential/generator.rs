//! Random request generator: few keys, values and leases so that they collide, and some invalid requests.

use bytes::Bytes;
use quorate_proto::etcd::etcdserverpb as pb;
use quorate_proto::etcd::etcdserverpb::request_op::Request;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

/// Before all keys.
pub const PREFIX: &str = "same/";
/// After all keys.
pub const END: &str = "same0";
/// Leases have the ids from 1 to this.
pub const LEASES: i64 = 3;

/// Some begin with others, and zero bytes are escaped in the index.
const KEYS: [&[u8]; 8] = [b"a", b"a\0", b"a\0b", b"a/b", b"ab", b"b", b"c", b"c\xff"];

pub struct Generator {
    random: StdRng,
    /// The present revision, near which others are chosen.
    pub revision: i64,
    /// The compaction revision.
    oldest: i64,
    /// Leave out what etcd 3.4 allows to users who may not, or refuses to those who may: ranges that
    /// are empty, and in a transaction other transactions, and puts that read or attach to a lease.
    pub for_users: bool,
}

/// Puts every key.
pub fn put_all() -> pb::TxnRequest {
    let put = |key| pb::PutRequest { key: prefixed(key), ..Default::default() };
    let op = |key| pb::RequestOp { request: Some(Request::RequestPut(put(key))) };
    pb::TxnRequest { success: KEYS.map(op).into(), ..Default::default() }
}

fn prefixed(key: &[u8]) -> Bytes {
    [PREFIX.as_bytes(), key].concat().into()
}

impl Generator {
    pub fn new(seed: u64) -> Self {
        Self { random: StdRng::seed_from_u64(seed), revision: 0, oldest: 0, for_users: false }
    }

    /// This revision is the present one, and there is no history before it.
    pub fn begin(&mut self, revision: i64) {
        (self.revision, self.oldest) = (revision, revision);
    }

    pub fn below(&mut self, limit: i32) -> i32 {
        self.random.random_range(0..limit)
    }

    pub fn one_in(&mut self, times: i32) -> bool {
        self.below(times) == 0
    }

    pub fn of<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.random.random_range(0..all.len())].clone()
    }

    /// Mostly nothing.
    fn seldom<T: Default>(&mut self, times: i32, what: impl FnOnce(&mut Self) -> T) -> T {
        if self.one_in(times) { what(self) } else { T::default() }
    }

    pub fn key(&mut self) -> Bytes {
        prefixed(self.of(&KEYS))
    }

    /// One key, all, or those between two.
    pub fn keys(&mut self) -> (Bytes, Bytes) {
        match self.below(4) {
            0 => (PREFIX.into(), END.into()),
            1 => match (self.key(), self.key()) {
                (key, end) if key < end || !self.for_users => (key, end),
                (key, _) => (key, END.into()),
            },
            _ => (self.key(), Bytes::new()),
        }
    }

    fn value(&mut self) -> Bytes {
        self.of(&["", "1", "2", "3"]).into()
    }

    pub fn lease(&mut self) -> i64 {
        self.random.random_range(1..=LEASES)
    }

    /// Not long ago, now, or just to come.
    pub fn revision(&mut self) -> i64 {
        (self.revision + self.random.random_range(-12..=1)).max(1)
    }

    /// The same, or one that there never was.
    fn any_revision(&mut self) -> i64 {
        if self.one_in(10) { -1 } else { self.revision() }
    }

    pub fn range(&mut self) -> pb::RangeRequest {
        let (key, range_end) = self.keys();
        let limit = self.seldom(3, |generator| i64::from(generator.below(5)) - 1);
        let (order, sort_target) = (
            self.seldom(3, |generator| generator.below(3)),
            self.seldom(3, |generator| generator.below(5)),
        );
        // With a target and no order, etcd sorts only what is left within the limit.
        let sort_order = if limit > 0 && sort_target != 0 { order.max(1) } else { order };
        pb::RangeRequest {
            key,
            range_end,
            limit,
            revision: self.seldom(3, Self::any_revision),
            sort_order,
            sort_target,
            serializable: self.one_in(4),
            keys_only: self.one_in(5),
            count_only: self.one_in(8),
            min_mod_revision: self.seldom(8, Self::any_revision),
            max_mod_revision: self.seldom(8, Self::any_revision),
            min_create_revision: self.seldom(8, Self::any_revision),
            max_create_revision: self.seldom(8, Self::any_revision),
        }
    }

    pub fn put(&mut self) -> pb::PutRequest {
        pb::PutRequest {
            key: if self.one_in(50) { Bytes::new() } else { self.key() },
            value: self.value(),
            lease: self.seldom(4, Self::lease),
            prev_kv: self.one_in(2),
            ignore_value: self.one_in(15),
            ignore_lease: self.one_in(15),
        }
    }

    pub fn delete(&mut self) -> pb::DeleteRangeRequest {
        let (key, range_end) = if self.one_in(2) { self.keys() } else { (self.key(), "".into()) };
        pb::DeleteRangeRequest { key, range_end, prev_kv: self.one_in(2) }
    }

    /// With `depth` transactions inside one another at most.
    pub fn txn(&mut self, depth: u32) -> pb::TxnRequest {
        pb::TxnRequest {
            compare: (0..self.below(3)).map(|_| self.compare()).collect(),
            success: (0..self.below(4)).map(|_| self.operation(depth)).collect(),
            failure: (0..self.below(3)).map(|_| self.operation(depth)).collect(),
        }
    }

    fn operation(&mut self, depth: u32) -> pb::RequestOp {
        let request = match self.below(8) {
            0 if depth > 1 && !self.for_users => Request::RequestTxn(self.txn(depth - 1)),
            1 => Request::RequestDeleteRange(self.delete()),
            2..5 if self.for_users => {
                Request::RequestPut(pb::PutRequest { lease: 0, prev_kv: false, ..self.put() })
            }
            2..5 => Request::RequestPut(self.put()),
            _ => {
                // Only here etcd calls a negative revision compacted, instead of taking it for none.
                let range = self.range();
                Request::RequestRange(pb::RangeRequest { revision: range.revision.max(0), ..range })
            }
        };
        pb::RequestOp { request: Some(request) }
    }

    fn compare(&mut self) -> pb::Compare {
        use pb::compare::TargetUnion as Operand;
        let (key, range_end) = self.keys();
        let kind = self.below(5);
        let operand = match kind {
            0 => Operand::Version(i64::from(self.below(4)) - 1),
            1 => Operand::CreateRevision(self.seldom(2, Self::any_revision)),
            2 => Operand::ModRevision(self.seldom(2, Self::any_revision)),
            3 => Operand::Value(self.value()),
            _ => Operand::Lease(self.seldom(2, Self::lease)),
        };
        pb::Compare {
            result: self.below(4),
            target: if self.one_in(10) { self.below(5) } else { kind },
            key,
            range_end,
            target_union: (!self.one_in(20)).then_some(operand),
        }
    }

    pub fn compaction(&mut self) -> pb::CompactionRequest {
        let revision = self.revision();
        if revision <= self.revision {
            self.oldest = self.oldest.max(revision);
        }
        pb::CompactionRequest { revision, physical: true }
    }

    pub fn watch(&mut self) -> pb::WatchCreateRequest {
        let (key, range_end) = self.keys();
        let start = self.seldom(2, Self::revision);
        // Of that revision etcd 3.4 has lost the deletions (etcd #18089) and the records before.
        let start_revision = start + i64::from(start == self.oldest);
        // The id of a watch that has ended for a compaction is free again here, and not in etcd.
        let named = start_revision == 0 && self.one_in(2);
        pb::WatchCreateRequest {
            key,
            range_end,
            start_revision,
            filters: self.seldom(3, |generator| vec![generator.below(2)]),
            prev_kv: self.one_in(2),
            watch_id: if named { 100 + i64::from(self.below(3)) } else { 0 },
            ..Default::default()
        }
    }
}
