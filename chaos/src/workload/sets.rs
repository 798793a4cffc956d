//! Set workload: ConfigMaps that share a label form a set, which clients add to, delete from and
//! list.

use std::collections::BTreeSet;

use quorate_client::ListOptions;
use rand::RngExt as _;
use rand::seq::IteratorRandom as _;

use super::{LABEL, NAMESPACE, Reply, Span, Worker, config_map, config_map_kind, value_of};
use crate::linearizability::{SetInput, SetOutput};

pub(super) async fn step(worker: &mut Worker) {
    let set = worker.history.key("set");
    match worker.random.random_range(0..100) {
        0..45 => add(worker, set).await,
        45..85 => drop(read(worker, set).await),
        _ => {
            let elements = read(worker, set.clone()).await;
            if let Some(element) = elements.into_iter().choose(&mut worker.random) {
                remove(worker, set, element).await;
            }
        }
    }
}

fn name(set: &str, element: u64) -> String {
    format!("{set}-{element}")
}

async fn add(worker: &Worker, set: String) {
    let element = worker.history.value();
    let object = config_map(&name(&set, element), &set, element);
    let (span, answer) = worker.put(&object, true).await;
    let output = match answer {
        Reply::Done(_) => Some(SetOutput::Done),
        // Names are unique: it can only be there by our own doing.
        Reply::Conflict => Some(SetOutput::Unchanged),
        Reply::Unknown => None,
        Reply::Missing | Reply::Refused(_) => return,
    };
    record(worker, span, SetInput::Add { set, element }, output);
}

async fn remove(worker: &Worker, set: String, element: u64) {
    let (span, answer) = worker.delete(&name(&set, element)).await;
    let output = match answer {
        Reply::Done(_) => Some(SetOutput::Done),
        Reply::Missing => Some(SetOutput::Unchanged),
        Reply::Unknown => None,
        Reply::Conflict | Reply::Refused(_) => return,
    };
    record(worker, span, SetInput::Remove { set, element }, output);
}

async fn read(worker: &Worker, set: String) -> BTreeSet<u64> {
    let options = ListOptions {
        namespace: NAMESPACE.to_owned(),
        labels: format!("{LABEL}={set}"),
        ..ListOptions::default()
    };
    let call = worker.client.list(config_map_kind(), &options);
    let (span, answer) = worker.ask(call).await;
    let Reply::Done(list) = answer else { return BTreeSet::new() };
    let elements: BTreeSet<u64> =
        list.items.iter().filter_map(|object| value_of(&object.value)).collect();
    let output = Some(SetOutput::Elements(elements.clone()));
    record(worker, span, SetInput::Read { set }, output);
    elements
}

fn record(worker: &Worker, span: Span, input: SetInput, output: Option<SetOutput>) {
    worker.history.recorded.lock().sets.push(worker.operation(span, input, output));
}
