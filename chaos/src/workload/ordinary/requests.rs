//! Writers and readers of the ordinary clients. No write is idempotent, so a repeat is visible.

use std::sync::Arc;

use http::Method;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{INTERVAL, LABEL, Session};
use crate::evidence::ordinary::{Request, Verb};

const APPENDS_PER_OBJECT: usize = 20;

/// Appends to objects that stay until the end, and creates and deletes another after each append.
pub(super) async fn write(session: Arc<Session>, writer: usize) {
    let mut count = 0_u64;
    let mut next_id = || {
        count += 1;
        format!("w{writer}-{count}")
    };
    while !session.stop.is_cancelled() {
        let Some(kept) = create(&session, &next_id()).await else { continue };
        for _ in 0..APPENDS_PER_OBJECT {
            let id = next_id();
            let patch =
                json!([{"op": "add", "path": "/imagePullSecrets/-", "value": {"name": id}}]);
            send(&session, Verb::Append, &id, &kept, Some(patch)).await;
            let id = next_id();
            if let Some(temporary) = create(&session, &id).await {
                send(&session, Verb::Delete, &id, &temporary, None).await;
            }
        }
    }
}

pub(super) async fn read(session: Arc<Session>, resource: &'static str) {
    while !session.stop.is_cancelled() {
        send(&session, Verb::Read, resource, resource, None).await;
    }
}

/// Returns the new object's path within the namespace.
async fn create(session: &Session, id: &str) -> Option<String> {
    let name = &session.name;
    let object = json!({
        "apiVersion": "v1",
        "kind": "ServiceAccount",
        "metadata": {"generateName": format!("{name}-{id}-"), "labels": {LABEL: name}},
        "imagePullSecrets": [{"name": id}],
    });
    let created = send(session, Verb::Create, id, "serviceaccounts", Some(object)).await?;
    Some(format!("serviceaccounts/{}", created["metadata"]["name"].as_str()?))
}

/// Pauses, then sends and records a request unless the clients are stopping.
async fn send(
    session: &Session,
    verb: Verb,
    id: &str,
    resource: &str,
    body: Option<Value>,
) -> Option<Value> {
    session.stop.run_until_cancelled(sleep(INTERVAL)).await?;
    let method = match verb {
        Verb::Create => Method::POST,
        Verb::Append => Method::PATCH,
        Verb::Delete => Method::DELETE,
        Verb::Read => Method::GET,
    };
    let sent = session.clock.now();
    let response = session.call(method, resource, body).await;
    let time = sent..session.clock.now();
    let error = response.as_ref().err().map(|error| format!("{error:#}"));
    session.history.lock().requests.push(Request { verb, id: id.to_owned(), time, error });
    response.ok()
}
