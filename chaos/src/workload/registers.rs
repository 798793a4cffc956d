//! Register workload on ConfigMaps: read, create, update, compare-and-set and delete.

use quorate_client::{DeleteOptions, WriteOptions};
use rand::Rng;

use super::{NAMESPACE, Reply, Worker, config_map, config_map_kind, value_of};
use crate::linearizability::{RegisterInput, RegisterOutput, Versioned};

pub(super) async fn step(worker: &mut Worker) {
    let key = worker.history.key("register");
    match worker.random.random_range(0..100) {
        0..40 => drop(read(worker, key).await),
        40..60 => write(worker, key).await,
        60..75 => create(worker, key).await,
        75..95 => {
            if let Some(found) = read(worker, key.clone()).await {
                compare_and_set(worker, key, found.revision).await;
            }
        }
        _ => delete(worker, key).await,
    }
}

async fn read(worker: &Worker, key: String) -> Option<Versioned> {
    let call = worker.client.get(config_map_kind(), NAMESPACE, &key);
    let (sent, answered, answer) = worker.ask(call).await;
    let found = match answer {
        Reply::Done(object) => Some(Versioned {
            value: value_of(&object.value).unwrap_or_default(),
            revision: object.revision,
        }),
        Reply::Missing => None,
        // Without an answer a read says nothing.
        _ => return None,
    };
    let history = &worker.history.registers;
    let output = Some(RegisterOutput::Found(found));
    worker.push(history, (sent, answered), RegisterInput::Read { key }, output);
    found
}

async fn create(worker: &Worker, key: String) {
    let value = worker.history.value();
    let object = config_map(&key, "register", value, None);
    let options = WriteOptions::default();
    let call = async { Ok(worker.client.create(&object, &options).await?.revision) };
    record(worker, call, &key.clone(), value, RegisterInput::Create { key, value }).await;
}

async fn write(worker: &Worker, key: String) {
    let value = worker.history.value();
    let object = config_map(&key, "register", value, None);
    let options = WriteOptions::default();
    let call = async { Ok(worker.client.update(&object, &options).await?.revision) };
    record(worker, call, &key.clone(), value, RegisterInput::Write { key, value }).await;
}

async fn compare_and_set(worker: &Worker, key: String, expected: u64) {
    let value = worker.history.value();
    let mut object = config_map(&key, "register", value, None);
    object["metadata"]["resourceVersion"] = expected.to_string().into();
    let options = WriteOptions::default();
    let call = async { Ok(worker.client.update(&object, &options).await?.revision) };
    let input = RegisterInput::CompareAndSet { key: key.clone(), expected, value };
    record(worker, call, &key, value, input).await;
}

async fn delete(worker: &Worker, key: String) {
    let options = DeleteOptions::default();
    let call = async {
        let deleted = worker.client.delete(config_map_kind(), NAMESPACE, &key, &options).await?;
        Ok(deleted.object.revision)
    };
    let (sent, answered, answer) = worker.ask(call).await;
    worker.history.note(&key, None, &answer);
    let output = match answer {
        Reply::Done(_) => Some(RegisterOutput::Deleted),
        Reply::Missing => Some(RegisterOutput::Missing),
        Reply::Unknown => None,
        Reply::Conflict | Reply::Refused(_) => return,
    };
    let history = &worker.history.registers;
    worker.push(history, (sent, answered), RegisterInput::Delete { key }, output);
}

async fn record(
    worker: &Worker,
    call: impl Future<Output = Result<u64, quorate_client::ClientError>>,
    key: &str,
    value: u64,
    input: RegisterInput,
) {
    let (sent, answered, answer) = worker.ask(call).await;
    worker.history.note(key, Some(value), &answer);
    let output = match answer {
        Reply::Done(revision) => Some(RegisterOutput::Written(revision)),
        Reply::Conflict => Some(RegisterOutput::Mismatch),
        Reply::Missing => Some(RegisterOutput::Missing),
        Reply::Unknown => None,
        Reply::Refused(_) => return,
    };
    worker.push(&worker.history.registers, (sent, answered), input, output);
}
