//! Set workload: ConfigMaps that share a label form a set, which clients add to, delete from and
//! list.

use std::collections::BTreeSet;

use quorate_client::{DeleteOptions, ListOptions, WriteOptions};
use rand::Rng;
use rand::seq::IteratorRandom as _;

use super::{LABEL, NAMESPACE, Reply, Worker, config_map, config_map_kind, value_of};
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
    let name = name(&set, element);
    let object = config_map(&name, &set, element, None);
    let options = WriteOptions::default();
    let call = async { Ok(worker.client.create(&object, &options).await?.revision) };
    let (sent, answered, answer) = worker.ask(call).await;
    worker.history.note(&name, Some(element), &answer);
    let output = match answer {
        Reply::Done(_) => Some(SetOutput::Done),
        // Names are unique: it can only be there by our own doing.
        Reply::Conflict => Some(SetOutput::Unchanged),
        Reply::Unknown => None,
        Reply::Missing | Reply::Refused(_) => return,
    };
    let input = SetInput::Add { set, element };
    worker.push(&worker.history.sets, (sent, answered), input, output);
}

async fn remove(worker: &Worker, set: String, element: u64) {
    let name = name(&set, element);
    let options = DeleteOptions::default();
    let call = async {
        let deleted = worker.client.delete(config_map_kind(), NAMESPACE, &name, &options).await?;
        Ok(deleted.object.revision)
    };
    let (sent, answered, answer) = worker.ask(call).await;
    worker.history.note(&name, None, &answer);
    let output = match answer {
        Reply::Done(_) => Some(SetOutput::Done),
        Reply::Missing => Some(SetOutput::Unchanged),
        Reply::Unknown => None,
        Reply::Conflict | Reply::Refused(_) => return,
    };
    let input = SetInput::Remove { set, element };
    worker.push(&worker.history.sets, (sent, answered), input, output);
}

async fn read(worker: &Worker, set: String) -> BTreeSet<u64> {
    let options = ListOptions {
        namespace: NAMESPACE.to_owned(),
        labels: format!("{LABEL}={set}"),
        ..ListOptions::default()
    };
    let call = worker.client.list(config_map_kind(), &options);
    let (sent, answered, answer) = worker.ask(call).await;
    let Reply::Done(list) = answer else { return BTreeSet::new() };
    let elements: BTreeSet<u64> =
        list.items.iter().filter_map(|object| value_of(&object.value)).collect();
    let output = Some(SetOutput::Elements(elements.clone()));
    worker.push(&worker.history.sets, (sent, answered), SetInput::Read { set }, output);
    elements
}
