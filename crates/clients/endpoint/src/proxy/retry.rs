//! Retry loop: sends a request to one master after another, until one completes it.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::header::{CONNECTION, HOST, RETRY_AFTER, TRANSFER_ENCODING};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Request, StatusCode, Uri, Version};
use axum::response::Response;
use bytes::Bytes;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use quorate_net_util::http1::SendRequest;
use quorate_pod_streams::resumable::RESUME_TIMEOUT;
use quorate_proto::failover::{IDEMPOTENCY_KEY, NO_RETRY, RETRY};
use tokio::time::{Instant, sleep, timeout};

use super::buffer::Buffered;
use super::error::ProxyError;
use super::upstream::Upstream;

/// How long a response may take before its master is probed.
const PROBE_AFTER: Duration = Duration::from_millis(75);
/// Longer than a master's own longest deadline.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(75);
/// How long after its first failure a request is retried, if no master was working on it.
const RETRY_TIMEOUT: Duration = Duration::from_secs(3);
/// The same once an attempt was interrupted.
const INTERRUPTED_TIMEOUT: Duration = Duration::from_secs(20);
/// Delay before a master is tried again.
const BACKOFF: Duration = Duration::from_millis(100);

/// When a request is sent again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Policy {
    /// Only if it has reached no master.
    Once,
    /// Also if its response breaks off.
    Read,
    /// Like a read, with an idempotency key.
    Write,
    /// It opens a stream: until the response has begun.
    Open,
    /// It continues a stream: for as long as the stream survives.
    Resume,
}

/// One request, across its attempts.
pub(super) struct Exchange {
    pub upstream: Arc<Upstream>,
    pub policy: Policy,
    request: Parts,
    body: Buffered,
}

impl Exchange {
    pub fn new(upstream: Arc<Upstream>, mut request: Parts, policy: Policy) -> Self {
        let authority =
            request.uri.authority().and_then(|it| HeaderValue::from_str(it.as_str()).ok());
        if let Some(authority) = authority {
            request.headers.entry(HOST).or_insert(authority);
        }
        request.uri = request.uri.path_and_query().cloned().map(Uri::from).unwrap_or_default();
        request.version = Version::HTTP_11;
        if policy == Policy::Write {
            request.headers.entry(IDEMPOTENCY_KEY).or_insert_with(new_key);
        }
        Self { upstream, policy, request, body: Buffered::Complete(Bytes::new()) }
    }

    pub async fn with_body(mut self, body: Body) -> Result<Self, ProxyError> {
        self.body = match self.policy {
            Policy::Once => Buffered::Streamed(body),
            _ => Buffered::read(body, &self.upstream.masters.buffer_budget).await.map_err(
                |error| ProxyError::BadRequest(format!("failed to read the request body: {error}")),
            )?,
        };
        if matches!(self.body, Buffered::Streamed(_)) {
            self.policy = Policy::Once;
        }
        Ok(self)
    }

    pub fn headers(&mut self) -> &mut HeaderMap {
        &mut self.request.headers
    }

    /// Returns the address of the master that has responded, and its response.
    pub async fn send(&mut self) -> Result<(String, Response), ProxyError> {
        let masters = Arc::clone(&self.upstream.masters);
        let (mut tried, mut first_failure, mut in_doubt) = (Vec::new(), None, false);
        let mut problem = "none that is reachable can resume it".to_owned();
        let (resumes, repeatable) = (self.policy == Policy::Resume, self.policy != Policy::Once);
        // A refusal that is passed on unless another master does better.
        let mut refusal = None;
        let mut interrupted = false;
        loop {
            let next = masters.pick(&tried, in_doubt || resumes);
            let is_new = next.as_ref().is_some_and(|address| !tried.contains(address));
            let limit = match (resumes, interrupted || in_doubt) {
                (true, _) => RESUME_TIMEOUT,
                (_, true) => INTERRUPTED_TIMEOUT,
                _ => RETRY_TIMEOUT,
            };
            let is_late = first_failure.is_some_and(|at: Instant| at.elapsed() >= limit);
            match refusal.take() {
                Some(refusal) if !in_doubt && !resumes && (is_late || !is_new) => {
                    return Ok(refusal);
                }
                _ if is_late && in_doubt => return Err(ProxyError::OutcomeUnknown(problem)),
                _ if is_late => return Err(ProxyError::Unavailable(problem)),
                _ if !is_new => sleep(BACKOFF).await,
                _ => {}
            }
            if let Some(address) = next {
                let (mut sent, is_write) = (false, self.policy == Policy::Write);
                match Box::pin(self.attempt(&address, repeatable, &mut sent)).await {
                    Ok(response) if repeatable && is_transient(&response, in_doubt || resumes) => {
                        in_doubt |= is_write && response.status() == StatusCode::GATEWAY_TIMEOUT;
                        problem = format!("{address}: {}", response.status());
                        refusal = Some((address.clone(), response));
                    }
                    Ok(response) => return Ok((address, response)),
                    Err(ProxyError::Unavailable(text)) if sent && !repeatable => {
                        return Err(ProxyError::OutcomeUnknown(text));
                    }
                    Err(ProxyError::Unavailable(text)) => {
                        in_doubt |= is_write && sent;
                        interrupted |= sent;
                        problem = text;
                    }
                    Err(error) => return Err(error),
                }
                tracing::debug!(problem, path = self.request.uri.path(), "attempt failed");
                tried.push(address);
            }
            if in_doubt {
                self.headers().insert(RETRY, HeaderValue::from_static("true"));
            }
            first_failure.get_or_insert_with(Instant::now);
        }
    }

    /// A request that is not `repeatable` leaves a stalled master only before it is `sent`.
    async fn attempt(
        &mut self,
        address: &str,
        repeatable: bool,
        sent: &mut bool,
    ) -> Result<Response, ProxyError> {
        let failed = |problem: &dyn std::fmt::Display| {
            ProxyError::Unavailable(format!("{address}: {problem}"))
        };
        let upstream = Arc::clone(&self.upstream);
        let monitor = &upstream.masters.monitor;
        let mut stalled = Box::pin(async {
            tokio::select! {
                () = monitor.probe(address, PROBE_AFTER) => {}
                () = monitor.is_superseded(address) => {}
            }
            Err(failed(&"frozen or unreachable"))
        });
        let sender = match repeatable.then(|| upstream.reuse(address)).flatten() {
            Some(sender) => sender,
            None => tokio::select! {
                connected = upstream.connect(address) => connected?,
                error = &mut stalled => return error,
            },
        };
        *sent = true;
        // A pod behind the `proxy` subresource may take as long as it likes.
        let limit = if self.policy == Policy::Once { Duration::MAX } else { ATTEMPT_TIMEOUT };
        tokio::select! {
            biased;
            response = timeout(limit, self.round_trip(address, sender)) => {
                response.map_err(|error| failed(&error))?.map_err(|error| failed(&error))
            }
            error = stalled, if repeatable => error,
        }
    }

    async fn round_trip(
        &mut self,
        address: &str,
        mut sender: SendRequest<Body>,
    ) -> Result<Response, axum::Error> {
        sender.ready().await.map_err(axum::Error::new)?;
        let request = Request::from_parts(self.request.clone(), self.body.take());
        let mut response =
            sender.send_request(request).await.map_err(axum::Error::new)?.map(Body::new);
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            if self.policy == Policy::Once
                && let Some(client) = self.request.extensions.remove()
            {
                // Task "upgraded connection": ends with either side.
                tokio::spawn(splice(client, hyper::upgrade::on(&mut response)));
            }
            return Ok(response);
        }
        for hop_by_hop in [CONNECTION, TRANSFER_ENCODING] {
            response.headers_mut().remove(hop_by_hop);
        }
        if !matches!(self.policy, Policy::Read | Policy::Write)
            || response.headers().contains_key(NO_RETRY)
        {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let mut body = Buffered::read(body, &self.upstream.masters.buffer_budget).await?;
        if matches!(body, Buffered::Complete(_)) {
            self.upstream.release(address, sender);
        }
        Ok(Response::from_parts(head, body.take()))
    }
}

pub(super) fn new_key() -> HeaderValue {
    let key = format!("{:032x}", rand::random::<u128>());
    // Hexadecimal digits are always valid, and masters refuse an empty key.
    HeaderValue::try_from(key).unwrap_or_else(|_| HeaderValue::from_static(""))
}

/// Whether another master, or a later attempt, may give a better response.
fn is_transient(response: &Response, must_complete: bool) -> bool {
    let headers = response.headers();
    match response.status() {
        _ if headers.contains_key(NO_RETRY) => false,
        StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT => true,
        // Load that was shed is not sent to the other masters without need.
        StatusCode::TOO_MANY_REQUESTS => must_complete && headers.contains_key(RETRY_AFTER),
        _ => false,
    }
}

async fn splice(client: OnUpgrade, master: OnUpgrade) {
    if let Ok((client, master)) = tokio::try_join!(client, master) {
        let _ = tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(master))
            .await;
    }
}
