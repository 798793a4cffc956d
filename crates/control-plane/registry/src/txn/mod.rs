//! Transaction builder: compare-and-swap transactions on object keys, their outcomes, and the
//! object size limit.

pub(crate) mod proposer;
pub(crate) mod sealing;

use std::sync::Arc;

use bytes::Bytes;
use quorate_store::{
    Compare, Consistency, DeleteRangeRequest, KeyRange, KeyValue, MAX_COMMAND_BYTES, Op, OpResult,
    PutRequest, RangeRequest, Term, TxnRequest,
};
use serde_json::Value;

use self::proposer::Conditions;
use self::sealing::SealingProposer;
use crate::error::RegistryError;
use crate::object::{Object, ObjectKey, without_revision};
use crate::sealer::Sealer;
use crate::write::request_id::Record;

/// Space reserved in a command for everything but the object.
const COMMAND_OVERHEAD_BYTES: usize = 16 * 1024;
/// Extra space that a terminating object may take from that reserve, for its deletion timestamp and
/// finalizers.
const DELETION_BYTES: usize = 4 * 1024;
/// The deepest nesting that `serde_json` can parse.
const MAX_LEVELS: usize = 127;

/// Builder of a compare-and-swap transaction.
#[derive(Debug, Default)]
pub(crate) struct TxnBuilder {
    compare: Vec<Compare>,
    success: Vec<Op>,
    failure: Vec<Op>,
    /// Whether the store accepts the transaction even when it has reached its storage quota.
    pub essential: bool,
    /// The idempotency record to create. If it already exists, the transaction fails with
    /// [`Record::repeated`].
    pub record: Option<Record>,
}

impl TxnBuilder {
    /// Requires the key to be at this revision (0: not to exist). On a mismatch,
    /// [`Outcome::Failed`] has the current value.
    pub fn expect(&mut self, key: Bytes, revision: u64) {
        self.compare.push(Compare::mod_revision(key.clone(), revision));
        self.failure.push(Op::Range(RangeRequest::key(key)));
    }

    pub fn put(&mut self, key: Bytes, value: Bytes) {
        self.success.push(Op::Put(PutRequest { key, value, ..PutRequest::default() }));
    }

    pub fn delete(&mut self, key: Bytes) {
        let range = KeyRange::single(key);
        self.success.push(Op::DeleteRange(DeleteRangeRequest { range, prev_kv: false }));
    }

    /// Commits the transaction. It takes effect at most once, even across leader changes.
    pub async fn commit(
        mut self,
        proposer: &SealingProposer,
        fence: Option<Term>,
    ) -> Result<Outcome, RegistryError> {
        let record = self.record.take();
        if let Some(record) = &record {
            self.expect(record.key(), 0);
            self.put(record.key(), record.value());
        }
        let request = TxnRequest {
            compare: self.compare,
            success: self.success.into_iter().map(Into::into).collect(),
            failure: self.failure.into_iter().map(Into::into).collect(),
        };
        let conditions = Conditions { fence, essential: self.essential };
        let response = proposer.propose(request, conditions).await?;
        if response.succeeded {
            record.iter().for_each(Record::committed);
            return Ok(Outcome::Done(response.revision));
        }
        let found = response.responses.into_iter().filter_map(|response| match response.result {
            Some(OpResult::Range(range)) => range.kvs.into_iter().next(),
            _ => None,
        });
        let found = Found(found.collect());
        if record.is_some_and(|record| found.get(&record.key()).is_some()) {
            return Err(Record::repeated());
        }
        Ok(Outcome::Failed(found))
    }
}

/// The result of committing a [`TxnBuilder`].
pub(crate) enum Outcome {
    /// Committed at this revision.
    Done(u64),
    /// A key was not at its expected revision.
    Failed(Found),
}

/// The current values of the keys that a failed transaction compared.
pub(crate) struct Found(Vec<KeyValue>);

impl Found {
    /// The record of an expected key; `None` if the key does not exist.
    pub fn get(&self, key: &[u8]) -> Option<&KeyValue> {
        self.0.iter().find(|record| record.key == key)
    }

    /// [`Self::get`] for an object.
    pub fn object(&self, key: &ObjectKey) -> Result<Option<Arc<Object>>, RegistryError> {
        let decode = |kv: &KeyValue| Object::decode(key.kind, &kv.value, kv.mod_revision);
        Ok(self.get(&key.store_key()).map(decode).transpose()?.map(Arc::new))
    }
}

/// Reads an object from the store with a linearizable read, bypassing the cache.
pub(crate) async fn read_object(
    sealer: &Sealer,
    key: &ObjectKey,
) -> Result<Arc<Object>, RegistryError> {
    let request = RangeRequest::key(key.store_key());
    let mut answer = sealer.store.range(request, Consistency::Linearizable).await?;
    let record = answer.kvs.pop().ok_or_else(|| key.not_found())?;
    let plain = Box::pin(sealer.open(&record.key, record.value)).await?;
    Ok(Arc::new(Object::decode(key.kind, &plain, record.mod_revision)?))
}

/// An object that a decision will be based on.
pub(crate) struct Loaded {
    pub object: Arc<Object>,
    /// Whether this request read the object from the store, as opposed to the possibly stale cache.
    pub verified: bool,
}

/// The bytes to store: without the resourceVersion, which is the key's revision.
pub(crate) fn encode(value: &mut Value) -> Result<Bytes, RegistryError> {
    if is_deeper_than(value, MAX_LEVELS) {
        return Err(RegistryError::BadRequest(format!(
            "with its managedFields, the object has more than {MAX_LEVELS} levels; nest it less deeply"
        )));
    }
    let stored = without_revision(value);
    let is_deleting = !value["metadata"]["deletionTimestamp"].is_null();
    check_length(value["kind"].as_str().unwrap_or("the object"), &stored, is_deleting)?;
    Ok(stored)
}

fn is_deeper_than(value: &Value, levels: usize) -> bool {
    let is_deep = |member| is_deeper_than(member, levels - 1);
    match value {
        Value::Array(items) => levels == 0 || items.iter().any(is_deep),
        Value::Object(members) => levels == 0 || members.values().any(is_deep),
        _ => false,
    }
}

/// Rejects JSON that exceeds the object size limit.
pub(crate) fn check_length(
    kind: &str,
    stored: &[u8],
    is_deleting: bool,
) -> Result<(), RegistryError> {
    let extra = if is_deleting { DELETION_BYTES } else { 0 };
    let limit = MAX_COMMAND_BYTES - COMMAND_OVERHEAD_BYTES + extra;
    if stored.len() > limit {
        let what = format!("{kind} as JSON");
        return Err(RegistryError::TooLarge { what, size: stored.len(), limit });
    }
    Ok(())
}

/// A cheap early size check. A slightly oversized object may pass; [`encode`] checks exactly.
pub(crate) fn check_size(value: &mut Value) -> Result<(), RegistryError> {
    if at_least(value) > MAX_COMMAND_BYTES - COMMAND_OVERHEAD_BYTES {
        encode(value).map(|_| ())
    } else {
        Ok(())
    }
}

/// A lower bound of the length of the JSON text.
fn at_least(value: &Value) -> usize {
    match value {
        Value::Null | Value::Bool(_) => 4,
        Value::Number(_) => 1,
        Value::String(text) => text.len() + 2,
        Value::Array(items) => items.iter().map(|item| at_least(item) + 1).sum::<usize>() + 1,
        Value::Object(map) => {
            map.iter().map(|(key, value)| key.len() + 4 + at_least(value)).sum::<usize>() + 1
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn encode_rejects_nesting_too_deep_to_parse() {
        let mut object = json!({"metadata": {}});
        for _ in 0..2 * MAX_LEVELS {
            object = json!({"metadata": {}, "a": object});
            let is_readable = serde_json::from_str::<Value>(&object.to_string()).is_ok();
            assert_eq!(encode(&mut object).is_ok(), is_readable);
        }
    }

    #[test]
    fn max_size_object_can_be_marked_deleted() {
        let mut object = json!({"metadata": {"name": "a"}, "data": ""});
        let room = MAX_COMMAND_BYTES - COMMAND_OVERHEAD_BYTES - object.to_string().len();
        object["data"] = "x".repeat(room).into();
        assert!(encode(&mut object).is_ok());
        object["metadata"]["finalizers"] = json!(["foregroundDeletion"]);
        assert!(encode(&mut object).is_err());
        object["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
        assert!(encode(&mut object).is_ok());
    }
}
