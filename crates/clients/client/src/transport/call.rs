//! Retry and failover loop: tries a call on one master after another until it succeeds, fails
//! permanently or reaches its deadline.

use std::sync::Arc;
use std::time::Duration;

use http::HeaderValue;
use quorate_net_util::Backoff;
use quorate_net_util::never_sent;
use quorate_pki::Tls;
use quorate_proto::failover::{IDEMPOTENCY_KEY, RETRY};
use rand::RngExt as _;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use tonic::{Code, Request, Response, Status};

use super::attempt::AttemptChannel;
use super::pool::{HOST_UNREACHABLE, PROBE_AFTER, Pool};
use super::probe::Verdict;
use crate::certificates::Certificates;
use crate::error::{Attempt, Outcome, all_masters_failed, classify};
use crate::token::Token;
use crate::{Client, ClientError, ClientOptions};

/// How long to retry when every master refuses connections. Restarting all of them takes less, and
/// users should not wait long for a cluster that is down.
const ALL_REFUSED_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to retry when a majority of masters refuses connections: enough for one to restart, and
/// less than one attempt at a master that waits in vain for a quorum.
const MAJORITY_REFUSED_TIMEOUT: Duration = Duration::from_millis(2_500);
const INITIAL_BACKOFF: Duration = Duration::from_millis(25);
const MAX_BACKOFF: Duration = Duration::from_millis(500);

/// Whether a call may be retried when it is unknown if it was applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetryPolicy {
    /// It changes nothing.
    Safe,
    /// It changes something, and twice is the same as once as long as nobody else changes the
    /// same in between: repeated, but when no attempt has an answer the outcome is unknown. It
    /// carries an idempotency key too, for the methods that honour one.
    Idempotent,
    /// Its idempotency key makes it take effect once, however often it is repeated.
    Keyed,
    /// Twice is not once: report that the outcome is unknown.
    Unsafe,
}

impl RetryPolicy {
    fn verdict(self) -> Verdict {
        match self {
            Self::Safe | Self::Keyed => Verdict::Stalled,
            Self::Idempotent | Self::Unsafe => Verdict::Failed,
        }
    }
}

/// The last result at each endpoint within one call.
struct CallState<'a> {
    pool: &'a Pool,
    what: &'a str,
    attempts: Vec<Option<Attempt>>,
    /// Whether any attempt's request got onto a connection. An attempt that times out before that is
    /// retried like one at a slow master, but the error does not call its master reachable.
    connected: Vec<bool>,
    leader: Option<String>,
    /// A write that may have been carried out: where, and what happened there.
    in_doubt: Option<(String, String)>,
    /// The oldest certificates that an attempt may have used.
    tls: Option<Arc<Tls>>,
    /// Likewise the bearer token.
    token: Option<HeaderValue>,
}

impl<'a> CallState<'a> {
    fn new(pool: &'a Pool, what: &'a str) -> Self {
        let tls = pool.certificates().map(Certificates::current);
        let (attempts, connected) = (vec![None; pool.len()], vec![false; pool.len()]);
        let token = pool.settings.token.as_ref().map(Token::current);
        Self { pool, what, attempts, connected, leader: None, in_doubt: None, tls, token }
    }

    /// Whether the token file has been replaced, so that a refusal may not be repeated.
    fn has_new_token(&mut self) -> bool {
        let current = self.pool.settings.token.as_ref().map(Token::reload);
        std::mem::replace(&mut self.token, current) != self.token
    }

    /// Whether the certificate files have been replaced, so that a refusal may not be repeated.
    fn has_new_certificates(&mut self) -> bool {
        let current = self.pool.certificates().map(Certificates::reload);
        std::mem::replace(&mut self.tls, current) != self.tls
    }

    /// Whether waiting is pointless, because most masters fail the handshake over a certificate.
    fn is_rejected(&mut self) -> bool {
        let rejected = self.attempts.iter().flatten().filter(|one| one.rejected);
        rejected.count() > self.attempts.len() / 2 && !self.has_new_certificates()
    }

    /// A master drops a caller whose certificate has expired, and its alert often gets lost.
    fn expiry_error(&mut self) -> Option<ClientError> {
        let certificates = self.pool.certificates()?;
        let problem = certificates.expiry_problem()?;
        let text = format!("{}: {problem}", self.what);
        (self.in_doubt.is_none() && !self.has_new_certificates())
            .then(|| ClientError::new(Code::Unauthenticated, "Unauthenticated", text))
    }

    fn note(&mut self, index: usize, reached: bool, problem: String) {
        let endpoint = self.pool.get(index).url.clone();
        self.attempts[index] = Some(Attempt { endpoint, reached, rejected: false, problem });
    }

    fn refused(&self) -> usize {
        self.attempts.iter().flatten().filter(|attempt| !attempt.reached).count()
    }

    fn should_give_up(&self, waited: Duration) -> bool {
        let total = self.attempts.len();
        // Those that refuse may be standbys, which a quorum does not need.
        let dispensable = total.midpoint(self.pool.hints.standbys());
        (self.refused() == total && waited >= ALL_REFUSED_TIMEOUT)
            || (self.refused() > dispensable && waited >= MAJORITY_REFUSED_TIMEOUT)
    }

    fn into_error(self) -> ClientError {
        if let Some((endpoint, problem)) = &self.in_doubt {
            return ClientError::outcome_unknown_at(endpoint, self.what, problem);
        }
        let pool = self.pool;
        let attempt = |(index, attempt): (usize, Option<Attempt>)| {
            attempt.unwrap_or_else(|| Attempt {
                endpoint: pool.get(index).url.clone(),
                reached: false,
                rejected: false,
                problem: "not tried before the deadline".into(),
            })
        };
        let mut tried: Vec<_> = self.attempts.into_iter().enumerate().map(attempt).collect();
        for (attempt, connected) in tried.iter_mut().zip(self.connected) {
            attempt.reached &= connected;
        }
        let reached = tried.iter().filter(|attempt| attempt.reached).count();
        tracing::debug!(what = self.what, reached, "failed to complete the request on any master");
        let (fallback, standbys) = (pool.fallback.as_deref(), pool.hints.standbys());
        all_masters_failed(self.what, tried, self.leader, fallback, standbys)
    }
}

/// The `send` of a call to `$method` of the gRPC client that `$client` makes from a channel.
macro_rules! rpc {
    ($client:expr, $method:ident) => {
        |channel, request| async { $client(channel).$method(request).await }
    };
}
pub(crate) use rpc;

impl Client {
    /// [`call`] with this client's masters and options.
    pub(crate) fn call<Q, R, F, Fut>(
        &self,
        what: &str,
        retry_policy: RetryPolicy,
        request: Q,
        send: F,
    ) -> impl Future<Output = Result<R, ClientError>>
    where
        Q: Clone,
        F: Fn(AttemptChannel, Request<Q>) -> Fut,
        Fut: Future<Output = Result<Response<R>, Status>>,
    {
        call(&self.pool, &self.options, what, retry_policy, request, send)
    }
}

/// Runs `send` against one master after another. `send` gets a channel and the request.
pub(crate) async fn call<Q, R, F, Fut>(
    pool: &Pool,
    options: &ClientOptions,
    what: &str,
    retry_policy: RetryPolicy,
    request: Q,
    send: F,
) -> Result<R, ClientError>
where
    Q: Clone,
    F: Fn(AttemptChannel, Request<Q>) -> Fut,
    Fut: Future<Output = Result<Response<R>, Status>>,
{
    let start = Instant::now();
    let deadline = start + options.timeout;
    let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
    let mut tries = CallState::new(pool, what);
    let key = matches!(retry_policy, RetryPolicy::Keyed | RetryPolicy::Idempotent)
        .then(new_key)
        .flatten();
    loop {
        for index in pool.hints.order(pool.preferred()) {
            if timeout_at(deadline, pool.is_still_unreachable(index)).await == Ok(true) {
                tries.note(index, false, HOST_UNREACHABLE.into());
                continue;
            }
            let now = Instant::now();
            if now >= deadline {
                return Err(tries.into_error());
            }
            // A master that hangs must not use up the time of the others.
            let attempt_timeout = match retry_policy {
                RetryPolicy::Safe | RetryPolicy::Idempotent => {
                    (deadline - now).min(options.attempt_timeout)
                }
                RetryPolicy::Keyed | RetryPolicy::Unsafe => deadline - now,
            };
            let mut request = Request::new(request.clone());
            request.set_timeout(attempt_timeout);
            if let Some(key) = &key {
                request.metadata_mut().insert(IDEMPOTENCY_KEY, key.clone());
                if tries.in_doubt.is_some() {
                    request.metadata_mut().insert(RETRY, AsciiMetadataValue::from_static("true"));
                }
            }
            let channel = AttemptChannel::new(index, pool.get(index).channel());
            let sent = Box::pin(send(channel.clone(), request));
            let sent = pool.wait_or_probe(index, PROBE_AFTER, retry_policy.verdict(), sent);
            let outcome = match timeout(attempt_timeout, sent).await {
                Ok(Some(Ok(response))) => {
                    pool.hints.record(index, response.metadata());
                    pool.prefer(pool.hints.next(index));
                    report_warnings(response.metadata(), options.on_warning);
                    return Ok(response.into_inner());
                }
                Ok(Some(Err(status))) if !timed_out(&status) => {
                    classify_response(pool, options, index, status)
                }
                Ok(None) if channel.withdraw() => Outcome::NotSent(HOST_UNREACHABLE.into()),
                Ok(None) => Outcome::Interrupted(HOST_UNREACHABLE.into()),
                Ok(Some(Err(_))) | Err(_) => Outcome::Interrupted("request timed out".into()),
            };
            tries.connected[index] |= channel.is_sent();
            if let Some(error) = handle_outcome(&mut tries, index, retry_policy, outcome) {
                return Err(error);
            }
        }
        let now = Instant::now();
        if tries.is_rejected() || tries.should_give_up(now - start) || now >= deadline {
            return Err(tries.into_error());
        }
        sleep_until((now + jittered(backoff.next_delay())).min(deadline)).await;
    }
}

/// Reads the headers of a failed attempt, and classifies it.
fn classify_response(
    pool: &Pool,
    options: &ClientOptions,
    index: usize,
    status: Status,
) -> Outcome {
    // An error of the transport has none.
    if !status.metadata().is_empty() {
        pool.hints.record(index, status.metadata());
    }
    report_warnings(status.metadata(), options.on_warning);
    classify(status)
}

/// Never `None`: hexadecimal digits are valid metadata.
pub(crate) fn new_key() -> Option<AsciiMetadataValue> {
    format!("{:032x}", rand::random::<u128>()).parse().ok()
}

/// The failure of the whole call, or `None`: go on with the next master.
fn handle_outcome(
    tries: &mut CallState<'_>,
    index: usize,
    retry_policy: RetryPolicy,
    outcome: Outcome,
) -> Option<ClientError> {
    let endpoint = tries.pool.get(index).url.clone();
    if matches!(outcome, Outcome::NotSent(_) | Outcome::Rejected(_) | Outcome::Interrupted(_))
        && let Some(mut error) = tries.expiry_error()
    {
        if retry_policy != RetryPolicy::Safe && matches!(outcome, Outcome::Interrupted(_)) {
            // It may have expired while the master was handling the request.
            error = ClientError::outcome_unknown_at(&endpoint, tries.what, "connection closed")
                .followed_by(&error.message);
        }
        return Some(error);
    }
    match outcome {
        Outcome::Final(error)
            if error.code == Code::Unauthenticated
                && (tries.has_new_certificates() || tries.has_new_token()) =>
        {
            tries.note(index, true, error.message);
        }
        // A master that is cut off from the others still responds, but only to say this.
        Outcome::Final(error) if error.outcome_unknown() && retry_policy == RetryPolicy::Keyed => {
            tries.pool.prefer(index + 1);
            tries.in_doubt = Some((endpoint, error.message.clone()));
            tries.note(index, true, error.message);
        }
        Outcome::Final(error) => {
            tries.pool.prefer(index + usize::from(error.outcome_unknown()));
            let error = tries.pool.settings.explain(error);
            // Perhaps it is refused because of what the attempt before has done.
            // With a key, the master has looked for that attempt before it gives one of these.
            let is_definite = retry_policy == RetryPolicy::Keyed
                && matches!(
                    error.code,
                    Code::NotFound | Code::AlreadyExists | Code::InvalidArgument
                );
            let in_doubt = tries.in_doubt.as_ref().filter(|_| !is_definite);
            return Some(in_doubt.map_or(error, |(endpoint, problem)| {
                ClientError::outcome_unknown_at(endpoint, tries.what, problem)
            }));
        }
        Outcome::Unavailable(error) => {
            // Followers forward by themselves; the hint only says whom to ask first next time.
            if let Some(leader) = error.leader.as_deref().and_then(|l| tries.pool.position(l)) {
                tries.pool.prefer(leader);
            }
            tries.leader = error.leader;
            tries.note(index, true, error.message);
        }
        Outcome::NotSent(problem) => tries.note(index, false, problem),
        Outcome::Rejected(problem) => {
            tries.attempts[index] =
                Some(Attempt { endpoint, reached: false, rejected: true, problem });
        }
        Outcome::Interrupted(problem) if retry_policy == RetryPolicy::Unsafe => {
            tries.pool.prefer(index + 1);
            return Some(ClientError::outcome_unknown_at(&endpoint, tries.what, &problem));
        }
        Outcome::Interrupted(problem) => {
            if retry_policy == RetryPolicy::Keyed {
                tries.pool.prefer(index + 1);
            }
            if retry_policy != RetryPolicy::Safe {
                tries.in_doubt = Some((endpoint, problem.clone()));
            }
            tries.note(index, true, problem);
        }
    }
    None
}

/// Our own deadline, not one that a master reports, and not a connection that gave the call back.
fn timed_out(status: &Status) -> bool {
    use std::error::Error as _;
    let local = matches!(status.code(), Code::DeadlineExceeded | Code::Cancelled);
    local && status.source().is_some() && never_sent(status).is_none()
}

/// Between half of `pause` and all of it, so that many clients do not come back at once.
pub(crate) fn jittered(pause: Duration) -> Duration {
    pause.mul_f64(rand::rng().random_range(0.5..1.0))
}

fn report_warnings(metadata: &MetadataMap, on_warning: fn(&str)) {
    let warnings = metadata.get_all("warning").into_iter();
    warnings.filter_map(|value| value.to_str().ok()).for_each(on_warning);
}

#[cfg(test)]
#[path = "call_test.rs"]
mod tests;
