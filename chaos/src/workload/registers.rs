//! Register workload on ConfigMaps: read, create, update, compare-and-set and delete.

use rand::RngExt as _;

use super::{NAMESPACE, Reply, Span, Worker, config_map, config_map_kind, value_of};
use crate::linearizability::{RegisterInput, RegisterOutput, Versioned};

pub(super) async fn step(worker: &mut Worker) {
    let key = worker.history.key("register");
    match worker.random.random_range(0..100) {
        0..40 => drop(read(worker, key).await),
        40..60 => put(worker, |value| RegisterInput::Write { key, value }).await,
        60..75 => put(worker, |value| RegisterInput::Create { key, value }).await,
        75..95 => {
            if let Some(found) = read(worker, key.clone()).await {
                let expected = found.revision;
                put(worker, |value| RegisterInput::CompareAndSet { key, expected, value }).await;
            }
        }
        _ => delete(worker, key).await,
    }
}

async fn read(worker: &Worker, key: String) -> Option<Versioned> {
    let call = worker.client.get(config_map_kind(), NAMESPACE, &key);
    let (span, answer) = worker.ask(call).await;
    let found = match answer {
        Reply::Done(object) => Some(Versioned {
            value: value_of(&object.value).unwrap_or_default(),
            revision: object.revision,
        }),
        Reply::Missing => None,
        // Without an answer a read says nothing.
        _ => return None,
    };
    record(worker, span, RegisterInput::Read { key }, Some(RegisterOutput::Found(found)));
    found
}

/// Writes a new value in the way that `input` says.
async fn put(worker: &Worker, input: impl FnOnce(u64) -> RegisterInput) {
    let value = worker.history.value();
    let input = input(value);
    let mut object = config_map(input.key(), "register", value);
    if let RegisterInput::CompareAndSet { expected, .. } = &input {
        object["metadata"]["resourceVersion"] = expected.to_string().into();
    }
    let (span, answer) = worker.put(&object, matches!(input, RegisterInput::Create { .. })).await;
    let output = match answer {
        Reply::Done(revision) => Some(RegisterOutput::Written(revision)),
        Reply::Conflict => Some(RegisterOutput::Mismatch),
        Reply::Missing => Some(RegisterOutput::Missing),
        Reply::Unknown => None,
        Reply::Refused(_) => return,
    };
    record(worker, span, input, output);
}

async fn delete(worker: &Worker, key: String) {
    let (span, answer) = worker.delete(&key).await;
    let output = match answer {
        Reply::Done(_) => Some(RegisterOutput::Deleted),
        Reply::Missing => Some(RegisterOutput::Missing),
        Reply::Unknown => None,
        Reply::Conflict | Reply::Refused(_) => return,
    };
    record(worker, span, RegisterInput::Delete { key }, output);
}

fn record(worker: &Worker, span: Span, input: RegisterInput, output: Option<RegisterOutput>) {
    worker.history.recorded.lock().registers.push(worker.operation(span, input, output));
}
