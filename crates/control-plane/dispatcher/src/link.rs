//! Relay of the gRPC links of resumable streams ([`quorate_pod_streams::resumable`]).
//!
//! A killed client cannot close its stream, and the agent would keep its process for the resume
//! timeout. So the master aborts the stream when the client's call ends. A client that moves keeps
//! its old call open, and an agent reads only its newest link.

use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use prost::Message as _;
use quorate_objects::kinds;
use quorate_pod_streams::PodStream;
use quorate_pod_streams::resumable::abort_frame;
use quorate_proto::v1;
use quorate_proto::v1::link_start::Options;
use quorate_proto::v1::stream_request::Kind;
use quorate_registry::{Consistency, LeaderContact};
use quorate_serve::auth::call::{authenticated, caller, is_token_ended};
use quorate_serve::error::{bad_request, registry_status};
use quorate_serve::idempotency;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::Shared;
use crate::streams::{Resume, admit, open_link, start_message};

/// Time to resume elsewhere, for a client that was disconnected because this master has no leader.
const MOVE_TIMEOUT: Duration = Duration::from_secs(5);
/// The same if this master has a leader, and a load balancer may have misjudged it. It also delays
/// the end of an interrupted client's process.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for the agent to read an abort. It stops reading when it can no longer write.
const ABORT_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) type Responses = BoxStream<'static, Result<v1::LinkResponse, Status>>;

/// Serves one link. `fits` accepts the kind of stream that the method names, since the audit log
/// goes by the method.
pub(crate) async fn serve(
    shared: &Shared,
    request: Request<Streaming<v1::LinkRequest>>,
    fits: fn(&Kind) -> bool,
) -> Result<Response<Responses>, Status> {
    let caller = caller(&request);
    let user = authenticated(caller.as_deref())?;
    let (metadata, _, mut requests) = request.into_parts();
    let headers = metadata.into_headers();
    let first = start_message(&mut requests).await?.unwrap_or_default();
    let start = first.start.unwrap_or_default();
    // Only the same user can resume a stream, and only with the request that was admitted for it.
    let key = idempotency::digest(&headers, user, || [start.encode_to_vec()])
        .map_err(registry_status)?
        .ok_or_else(|| bad_request("a link needs the metadata idempotency-key"))?;
    let kind = start.options.map(kind_of).filter(fits).ok_or_else(|| {
        bad_request("the first message must have `start`, with the options of this method")
    })?;
    let (namespace, pod) = (start.namespace.as_str(), start.pod.as_str());
    Box::pin(admit(shared, Some(user), namespace, pod, &kind)).await?;
    let resume = Resume { key, is_retry: idempotency::is_retry(&headers) };
    let stream = Box::pin(open_link(shared, (namespace, pod), Some(kind), resume)).await?;
    let stream = stream.ok_or_else(|| bad_request("a link needs options"))?;
    let url = first.url.trim_end_matches('/');
    let is_direct = shared.masters.borrow().iter().any(|it| it.trim_end_matches('/') == url);
    let grace = Box::pin(grace(shared.clone(), is_direct));
    let (sender, responses) = mpsc::channel(1);
    let relay = relay(requests, sender, stream, grace);
    // Task "link relay": ends with the agent's call, or soon after the client's. A shutdown aborts nothing.
    tokio::spawn(shared.cancel.clone().run_until_cancelled_owned(relay));
    Ok(Response::new(ReceiverStream::new(responses).map(Ok).boxed()))
}

fn kind_of(options: Options) -> Kind {
    match options {
        Options::Logs(options) => Kind::Logs(options),
        Options::Exec(options) => Kind::Exec(options),
        Options::Attach(options) => Kind::Attach(options),
        Options::PortForward(options) => Kind::PortForward(options),
    }
}

/// Waits if the client may not have left by itself: a load balancer resets the connections of a
/// master that it takes for lost, and a bypassed master closes its own.
async fn grace(shared: Shared, is_direct: bool) {
    let is_bypassed = matches!(*shared.registry.leader_contact().borrow(), LeaderContact::Bypassed);
    if is_direct && !is_bypassed {
        return;
    }
    let has_leader = async {
        // A load balancer can know sooner than `leader_contact`.
        let read = shared.registry.get(&kinds::NAMESPACE, "", "default", Consistency::Linearizable);
        if read.await.is_err() {
            std::future::pending::<()>().await;
        }
    };
    time_to_resume(has_leader).await;
}

async fn time_to_resume(has_leader: impl Future<Output = ()>) {
    let _ = tokio::join!(sleep(RECONNECT_TIMEOUT), timeout(MOVE_TIMEOUT, has_leader));
}

async fn relay(
    mut requests: Streaming<v1::LinkRequest>,
    responses: mpsc::Sender<v1::LinkResponse>,
    stream: PodStream,
    grace: impl Future<Output = ()>,
) {
    let PodStream { input, mut output } = stream;
    // Both directions ignore a failed send, because the other one then reaches its end.
    let to_client = async {
        while let Some(Ok(v1::output::Data::Stdout(data))) = output.next().await {
            let _ = responses.send(v1::LinkResponse { data }).await;
        }
    };
    let to_agent = async {
        let message = |data: Bytes| v1::Input { data: Some(v1::input::Data::Stdin(data)) };
        let mut is_confirmed = false;
        loop {
            let request = match requests.message().await {
                Ok(Some(request)) => request,
                // Only the link ends. The client's next one is authorized with its current token.
                Err(status) if is_token_ended(&status) => return,
                Ok(None) | Err(_) => break,
            };
            is_confirmed |= !request.data.is_empty();
            let _ = input.send(message(request.data)).await;
        }
        // Otherwise the agent would take the abort for the confirmation, and run the command.
        if is_confirmed {
            grace.await;
            let _ = timeout(ABORT_TIMEOUT, input.send(message(abort_frame()))).await;
            sleep(ABORT_TIMEOUT).await;
        }
    };
    tokio::select! {
        biased;
        () = to_agent => {}
        () = to_client => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_client_can_resume_after_a_reset_from_a_healthy_master() {
        let mut grace = Box::pin(time_to_resume(std::future::ready(())));
        assert!(timeout(RECONNECT_TIMEOUT / 2, &mut grace).await.is_err());
        assert!(timeout(RECONNECT_TIMEOUT, grace).await.is_ok());
    }
}
