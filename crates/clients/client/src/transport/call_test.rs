use super::*;

use std::net::TcpListener;
use std::sync::atomic::{AtomicUsize, Ordering};

use socket2::SockRef;

/// Two masters; the first attempt breaks off, and what follows is answered with `then`.
async fn broken_and(retry_policy: RetryPolicy, then: Status) -> ClientError {
    let urls = ["http://127.0.0.1:1".to_owned(), "http://127.0.0.1:2".to_owned()];
    let pool = Pool::new(&urls, None).expect("two masters");
    let timeout = Duration::from_millis(150);
    let options = ClientOptions { timeout, ..ClientOptions::default() };
    let sent = AtomicUsize::new(0);
    let send = |_: AttemptChannel, _: Request<()>| async {
        let first = sent.fetch_add(1, Ordering::Relaxed) == 0;
        Err::<Response<()>, _>(if first { a_break() } else { then.clone() })
    };
    call(&pool, &options, "patch", retry_policy, (), send).await.expect_err("nobody says yes")
}

/// As a connection that breaks after the request was sent.
fn a_break() -> Status {
    Status::unavailable("the connection broke")
}

async fn broken(retry_policy: RetryPolicy) -> ClientError {
    broken_and(retry_policy, a_break()).await
}

#[tokio::test]
async fn a_write_without_any_answer_is_in_doubt() {
    for retry_policy in [RetryPolicy::Idempotent, RetryPolicy::Keyed, RetryPolicy::Unsafe] {
        let error = broken(retry_policy).await;
        assert!(error.outcome_unknown(), "{retry_policy:?}: {error:?}");
    }
    let error = broken(RetryPolicy::Safe).await;
    assert!(!error.outcome_unknown() && error.retryable(), "{error:?}");
}

/// The refusal may be the work of the attempt before: the revision that a patch named, say, is
/// not the newest any more.
#[tokio::test]
async fn a_refusal_after_an_attempt_in_doubt_leaves_it_in_doubt() {
    let error = broken_and(RetryPolicy::Idempotent, Status::aborted("somebody was faster")).await;
    assert!(error.outcome_unknown(), "{error:?}");
    let error = broken_and(RetryPolicy::Safe, Status::not_found("no such pod")).await;
    assert!(error.is_not_found(), "{error:?}");
}

#[tokio::test]
async fn a_master_that_gives_up_is_not_asked_first_again() {
    use tonic_types::{ErrorDetails, StatusExt as _};
    let urls = ["http://127.0.0.1:1".to_owned(), "http://127.0.0.1:2".to_owned()];
    let options = ClientOptions::default();
    for (code, reason, next) in
        [(Code::Unknown, "OutcomeUnknown", 1), (Code::NotFound, "NotFound", 0)]
    {
        let pool = Pool::new(&urls, None).expect("two masters");
        let details = ErrorDetails::with_error_info(reason, "quorate.dev", []);
        let status = Status::with_error_details(code, reason, details);
        let send =
            |_: AttemptChannel, _: Request<()>| async { Err::<Response<()>, _>(status.clone()) };
        let error =
            call(&pool, &options, "put", RetryPolicy::Unsafe, (), send).await.expect_err(reason);
        assert_eq!((error.reason.as_str(), pool.preferred()), (reason, next));
    }
}

fn machines(gone: [bool; 2]) -> ([TcpListener; 2], Pool) {
    let (ports, urls) = crate::testing::ports(gone);
    (ports, Pool::new(&urls, None).expect("two masters"))
}

/// A call whose first attempt is answered after `first`, and any other at once. Which attempt has
/// answered, from 0.
async fn answered(
    pool: &Pool,
    retry_policy: RetryPolicy,
    first: Duration,
) -> Result<usize, ClientError> {
    let minute = Duration::from_secs(60);
    let options =
        ClientOptions { timeout: minute, attempt_timeout: minute, ..ClientOptions::default() };
    let sent = AtomicUsize::new(0);
    let send = |channel: AttemptChannel, _: Request<()>| {
        drop(channel.irrevocable());
        let attempt = sent.fetch_add(1, Ordering::Relaxed);
        async move {
            tokio::time::sleep(if attempt == 0 { first } else { Duration::ZERO }).await;
            Ok(Response::new(attempt))
        }
    };
    call(pool, &options, "call", retry_policy, (), send).await
}

const NEVER: Duration = Duration::from_secs(3600);
/// Time for two probes.
const LATE: Duration = Duration::from_millis(1500);

#[tokio::test]
async fn a_read_or_a_keyed_write_leaves_a_master_whose_machine_is_gone() {
    for retry_policy in [RetryPolicy::Safe, RetryPolicy::Keyed] {
        let (_ports, pool) = machines([true, false]);
        assert_eq!(answered(&pool, retry_policy, NEVER).await.expect("the other one"), 1);
        assert_eq!(pool.preferred(), 1);
    }
}

#[tokio::test]
async fn only_the_first_write_to_a_machine_that_is_gone_is_in_doubt() {
    let ([port, _other], pool) = machines([true, false]);
    let error = answered(&pool, RetryPolicy::Unsafe, NEVER).await.expect_err("it was sent");
    assert!(error.outcome_unknown() && error.message.contains(HOST_UNREACHABLE), "{error:?}");
    // As when the others still name it as their leader.
    pool.prefer(0);
    answered(&pool, RetryPolicy::Unsafe, Duration::ZERO).await.expect("the other one");
    assert_eq!(pool.preferred(), 1);

    SockRef::from(&port).listen(128).expect("the machine is back");
    let back = async {
        while pool.is_still_unreachable(0).await {
            tokio::time::sleep(PROBE_AFTER).await
        }
    };
    timeout(Duration::from_secs(30), back).await.expect("it is asked again");
}

#[tokio::test]
async fn a_slow_master_is_waited_for_and_so_is_a_network_that_reaches_none() {
    let waits = async |gone| {
        let (_ports, pool) = machines(gone);
        let attempt = answered(&pool, RetryPolicy::Unsafe, LATE).await.expect("the first");
        assert_eq!(attempt, 0, "{gone:?}");
    };
    tokio::join!(waits([false, false]), waits([false, true]), waits([true, true]));
}

#[tokio::test]
async fn a_write_that_was_never_sent_goes_to_the_next_master() {
    let (_ports, pool) = machines([true, false]);
    let sent = AtomicUsize::new(0);
    let send = |_: AttemptChannel, _: Request<()>| async {
        if sent.fetch_add(1, Ordering::Relaxed) == 0 {
            tokio::time::sleep(NEVER).await;
        }
        Ok(Response::new(()))
    };
    let options = ClientOptions::default();
    call(&pool, &options, "create", RetryPolicy::Unsafe, (), send).await.expect("the other one");
    assert_eq!(pool.preferred(), 1);
}

/// The error of a call to one master that never answers.
async fn unanswered(retry_policy: RetryPolicy, connects: bool) -> ClientError {
    let (_ports, urls) = crate::testing::ports([true, true]);
    let pool = Pool::new(&urls[..1], None).expect("one master");
    let options = ClientOptions { timeout: PROBE_AFTER / 2, ..ClientOptions::default() };
    let send = |channel: AttemptChannel, _: Request<()>| {
        if connects {
            drop(channel.irrevocable());
        }
        std::future::pending::<Result<Response<()>, Status>>()
    };
    call(&pool, &options, "join", retry_policy, (), send).await.expect_err("it times out")
}

#[tokio::test]
async fn a_timeout_before_connecting_is_unreachable() {
    let error = unanswered(RetryPolicy::Safe, false).await;
    assert!(error.message.starts_with("join: the master has not responded"), "{error}");
    assert!(error.retryable(), "{error:?}");
    let error = unanswered(RetryPolicy::Safe, true).await;
    assert!(error.message.contains("are reachable but"), "{error}");
    assert!(unanswered(RetryPolicy::Unsafe, false).await.outcome_unknown());
}
