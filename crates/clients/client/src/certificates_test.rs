use std::sync::atomic::{AtomicUsize, Ordering};

use quorate_pki::{CertificateAuthority, Profile, Refusal, save_bundle};
use tonic::{Request, Response, Status};

use super::*;
use crate::transport::attempt::AttemptChannel;
use crate::transport::call::{RetryPolicy, call};
use crate::transport::pool::Pool;
use crate::{ClientError, ClientOptions};

/// A pool that follows the files in the returned directory. It never connects.
fn setup(lifetime: Option<Duration>) -> (Pool, CertificateAuthority, tempfile::TempDir) {
    let (authority, dir) = (CertificateAuthority::new().unwrap(), tempfile::tempdir().unwrap());
    save_bundle(dir.path(), authority.certificate()).unwrap();
    let admin = authority.issue(&Profile::admin().valid_for(lifetime)).unwrap();
    admin.save(dir.path(), "admin").unwrap();
    let live = LiveTls::load(dir.path(), "admin").unwrap();
    let urls = ["https://127.0.0.1:1".to_owned()];
    (Pool::with_certificates(&urls, live, Arc::default()).unwrap(), authority, dir)
}

/// A write whose attempts `answer` answers by number. Returns its result and the attempts made.
async fn write(
    pool: &Pool,
    answer: impl Fn(usize) -> Result<(), Status>,
) -> (Result<(), ClientError>, usize) {
    let attempts = AtomicUsize::new(0);
    let send = |_: AttemptChannel, _: Request<()>| {
        std::future::ready(answer(attempts.fetch_add(1, Ordering::Relaxed)).map(Response::new))
    };
    let result = call(pool, &ClientOptions::default(), "put", RetryPolicy::Unsafe, (), send).await;
    (result, attempts.load(Ordering::Relaxed))
}

fn unknown_ca() -> Status {
    Status::unavailable("received fatal alert: UnknownCA")
}

fn revoked() -> Status {
    Status::unauthenticated(Refusal::Revoked.to_string())
}

#[tokio::test]
async fn a_bad_certificate_is_reported_at_once_with_the_remedy() {
    let cases = [
        (None, unknown_ca(), "does not trust"),
        (None, revoked(), "revoked"),
        (Some(Duration::ZERO), Status::unavailable("broken pipe"), "admin.crt has expired"),
    ];
    for (lifetime, status, expected) in cases {
        let (pool, _, _dir) = setup(lifetime);
        let (result, attempts) = write(&pool, |_| Err(status.clone())).await;
        let error = result.unwrap_err();
        assert!(error.message.contains(expected) && error.message.contains(REMEDY), "{error}");
        assert!(attempts == 1 && !error.retryable(), "{attempts} attempts: {error:?}");
    }
}

#[tokio::test]
async fn a_refused_call_is_repeated_when_the_files_have_been_replaced() {
    for refusal in [unknown_ca(), revoked()] {
        let (pool, authority, dir) = setup(None);
        let answer = |attempt: usize| {
            if attempt > 0 {
                return Ok(());
            }
            authority.issue(&Profile::admin()).unwrap().save(dir.path(), "admin").unwrap();
            Err(refusal.clone())
        };
        write(&pool, answer).await.0.unwrap();
    }
}

#[test]
fn a_wrong_key_is_blamed_on_the_credentials() {
    let authority = CertificateAuthority::new().unwrap();
    let issue = || authority.issue(&Profile::admin()).unwrap();
    for key in [issue().key, "damaged".to_owned()] {
        let tls = Tls { key, ..issue() }.client();
        let error = Pool::new(&["https://127.0.0.1:1".to_owned()], Some(&tls)).err().unwrap();
        assert!(error.is_certificate_rejected() && !error.retryable(), "{error:?}");
        assert!(error.message.contains("key or CA cannot be used"), "{error}");
    }
}

#[test]
fn other_transport_errors_are_not_rejections() {
    assert!(explain_rejection("invalid peer certificate: unknownissuer").is_some());
    assert_eq!(explain_rejection("received fatal alert: badrecordmac"), None);
    assert_eq!(explain_rejection("connection refused"), None);
}
