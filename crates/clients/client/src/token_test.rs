use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tonic::{Request, Response, Status};

use super::*;
use crate::ClientOptions;
use crate::config::source::{Source, live_token};
use crate::transport::attempt::AttemptChannel;
use crate::transport::call::{RetryPolicy, call};
use crate::transport::channel::Settings;
use crate::transport::pool::Pool;

fn token_in(path: &Path) -> Token {
    fs::write(path, "first\n").unwrap();
    live_token(Source::file(path), None).unwrap()
}

#[test]
fn follows_its_file_and_outlasts_a_bad_one() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("token");
    let token = token_in(&path);
    fs::write(&path, "").unwrap();
    assert_eq!(token.reload(), "Bearer first");
    fs::remove_file(&path).unwrap();
    assert_eq!(token.reload(), "Bearer first");
    fs::write(&path, "\u{feff}second\r\n").unwrap();
    token.lock().1 -= RELOAD_INTERVAL;
    assert_eq!(token.current(), "Bearer second");
    assert!(token.current().is_sensitive());
}

#[tokio::test]
async fn a_refused_call_is_repeated_only_with_a_new_token() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("token");
    let settings = Arc::new(Settings { token: Some(token_in(&path)), ..Settings::default() });
    // It never connects.
    let pool = Pool::with_settings(&["http://127.0.0.1:1".to_owned()], None, settings).unwrap();
    let attempts = AtomicUsize::new(0);
    let send = |_: AttemptChannel, _: Request<()>| {
        attempts.fetch_add(1, Ordering::Relaxed);
        fs::write(&path, "second").unwrap();
        std::future::ready(Err::<Response<()>, _>(Status::unauthenticated("Unauthorized")))
    };
    let result = call(&pool, &ClientOptions::default(), "put", RetryPolicy::Unsafe, (), send).await;
    let error = result.unwrap_err();
    assert!(error.message.contains("kubectl create token"), "{error}");
    assert_eq!(attempts.load(Ordering::Relaxed), 2);
}
