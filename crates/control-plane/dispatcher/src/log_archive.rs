//! Search of the nodes' log archives. Masters do not know where a deleted pod ran, so they ask every
//! node.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use k8s_openapi::api::core::v1::Namespace;
use prost::Message as _;
use quorate_objects::{Selector, kinds};
use quorate_proto::v1;
use quorate_proto::v1::stream_request::Kind;
use quorate_registry::Consistency;
use quorate_serve::error::{bad_request, internal, registry_status, unavailable};
use tokio::sync::Semaphore;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use crate::{Shared, streams};

/// Limits on the nodes that are being asked: by all searches of a master, and by one.
pub const MAX_QUERIES: usize = 128;
const MAX_QUERIES_PER_SEARCH: usize = 32;
const NODE_TIMEOUT: Duration = Duration::from_secs(5);
/// A request is copied to every node.
const MAX_REQUEST_BYTES: usize = 8 << 10;
const MAX_ANSWER_BYTES: usize = 4 << 20;

pub type Answers = BoxStream<'static, Result<v1::ArchivedLogsResponse, Status>>;

/// Starts a search that the caller has authorized.
pub async fn search(
    shared: Shared,
    permits: Arc<Semaphore>,
    request: v1::ArchivedLogsRequest,
) -> Result<Answers, Status> {
    if request.namespace.is_empty() {
        return Err(bad_request("namespace is required"));
    }
    if request.encoded_len() > MAX_REQUEST_BYTES {
        let text = format!("the request exceeds {MAX_REQUEST_BYTES} bytes; shorten label_selector");
        return Err(bad_request(text));
    }
    Selector::parse(&request.label_selector)
        .map_err(|error| bad_request(format!("label_selector: {error}")))?;
    let namespace_created = creation_time(&shared, &request.namespace).await?;
    let nodes: Vec<String> = if request.node.is_empty() {
        let all = shared.registry.cache().list(&kinds::NODE, None);
        all.into_iter().map(|node| node.name().to_owned()).collect()
    } else {
        vec![request.node.clone()]
    };
    let query = v1::LogArchiveQuery { request: Some(request), namespace_created };
    let start = move |node: String| {
        // Task "log archive query": runs on its own, so that a client that stops reading holds no
        // permit. Its failure ends the search.
        let work = answer(shared.clone(), Arc::clone(&permits), node, query.clone());
        AbortOnDropHandle::new(tokio::spawn(work))
    };
    let answers = futures::stream::iter(nodes).map(start).buffer_unordered(MAX_QUERIES_PER_SEARCH);
    Ok(answers.filter_map(|done| std::future::ready(done.map_err(internal).transpose())).boxed())
}

async fn creation_time(shared: &Shared, namespace: &str) -> Result<i64, Status> {
    let read = shared.registry.get(&kinds::NAMESPACE, "", namespace, Consistency::Linearizable);
    let object = read.await.map_err(registry_status)?;
    let typed = object.typed::<Namespace>().map_err(registry_status)?;
    let created = typed.metadata.creation_timestamp.as_ref().map(|time| time.0.as_second());
    created.ok_or_else(|| internal("the namespace has no creationTimestamp"))
}

/// `None` if the node is known to have no such log.
async fn answer(
    shared: Shared,
    permits: Arc<Semaphore>,
    node: String,
    query: v1::LogArchiveQuery,
) -> Option<v1::ArchivedLogsResponse> {
    let _permit = permits.acquire().await;
    let asked = tokio::time::timeout(NODE_TIMEOUT, Box::pin(ask(&shared, &node, query))).await;
    let (logs, error) = match asked {
        Ok(Ok(logs)) if logs.is_empty() => return None,
        Ok(Ok(logs)) => (logs, String::new()),
        Ok(Err(status)) => (Vec::new(), status.message().to_owned()),
        Err(_) => (Vec::new(), "the agent did not respond in time".to_owned()),
    };
    Some(v1::ArchivedLogsResponse { node, logs, error })
}

async fn ask(
    shared: &Shared,
    node: &str,
    query: v1::LogArchiveQuery,
) -> Result<Vec<v1::ArchivedLog>, Status> {
    let session =
        shared.table.now(node).ok_or_else(|| unavailable("the agent is not connected"))?;
    let kind = Some(Kind::LogArchive(Box::new(query)));
    let request = v1::StreamRequest { kind, ..Default::default() };
    let mut stream = streams::ask_agent(&session, request).await?;
    let mut body: Vec<u8> = Vec::new();
    while let Some(chunk) = stream.output.next().await {
        match chunk? {
            v1::output::Data::Stdout(data) if body.len() + data.len() <= MAX_ANSWER_BYTES => {
                body.extend_from_slice(&data);
            }
            v1::output::Data::Exit(_) => {
                return Ok(v1::ArchivedLogsResponse::decode(body.as_slice())
                    .map_err(internal)?
                    .logs);
            }
            _ => break,
        }
    }
    Err(unavailable("the agent's response is incomplete or too large"))
}
