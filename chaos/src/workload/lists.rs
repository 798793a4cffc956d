//! Append workload: a ConfigMap holds a growing list, and each append is a compare-and-set of the
//! whole object.

use rand::RngExt as _;

use super::{NAMESPACE, Reply, Span, Worker, config_map, config_map_kind};
use crate::linearizability::{ListInput, ListOutput};

pub(super) async fn step(worker: &mut Worker) {
    let list = worker.history.key("list");
    let found = read(worker, list.clone()).await;
    if let (Some((elements, revision)), true) = (found, worker.random.random_bool(0.6)) {
        append(worker, list, elements, revision).await;
    }
}

/// The elements and the revision, 0 when there is nothing; `None` without an answer.
async fn read(worker: &Worker, list: String) -> Option<(Vec<u64>, u64)> {
    let call = worker.client.get(config_map_kind(), NAMESPACE, &list);
    let (span, answer) = worker.ask(call).await;
    let (elements, revision) = match answer {
        Reply::Done(object) => {
            let text = object.value.pointer("/data/elements").and_then(|text| text.as_str());
            let elements = text.unwrap_or_default().split(',');
            (elements.filter_map(|element| element.parse().ok()).collect(), object.revision)
        }
        Reply::Missing => (Vec::new(), 0),
        _ => return None,
    };
    let output = Some(ListOutput::Elements(elements.clone()));
    record(worker, span, ListInput::Read { list }, output);
    Some((elements, revision))
}

async fn append(worker: &Worker, list: String, mut elements: Vec<u64>, revision: u64) {
    let element = worker.history.value();
    elements.push(element);
    let text: Vec<String> = elements.iter().map(u64::to_string).collect();
    let mut object = config_map(&list, "list", element);
    object["data"]["elements"] = text.join(",").into();
    if revision != 0 {
        object["metadata"]["resourceVersion"] = revision.to_string().into();
    }
    let (span, answer) = worker.put(&object, revision == 0).await;
    let output = match answer {
        Reply::Done(_) => Some(ListOutput::Done),
        Reply::Unknown => None,
        // Somebody else was quicker: nothing was appended.
        Reply::Conflict | Reply::Missing | Reply::Refused(_) => return,
    };
    record(worker, span, ListInput::Append { list, element }, output);
}

fn record(worker: &Worker, span: Span, input: ListInput, output: Option<ListOutput>) {
    worker.history.recorded.lock().lists.push(worker.operation(span, input, output));
}
