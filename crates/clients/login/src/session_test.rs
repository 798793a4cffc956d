use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::*;

fn token(issued: i64, expires: i64) -> String {
    format!("a.{}.b", URL_SAFE_NO_PAD.encode(format!(r#"{{"iat":{issued},"exp":{expires}}}"#)))
}

/// A session whose token has `left` seconds of an hour left.
fn session(source: Source, left: i64) -> Session {
    let (obtained, expires) = (now() + left - 3600, now() + left);
    Session { source, id_token: "old".to_owned(), refresh_token: None, obtained, expires }
}

#[tokio::test]
async fn concurrent_users_renew_once() {
    let (dir, new) = (tempfile::tempdir().unwrap(), token(now(), now() + 3600));
    let dir = dir.path();
    let once = format!("mkdir '{}/used' && echo {new}", dir.display());
    session(Source::Command(once), -1).save(dir).await.unwrap();
    let (one, other) = tokio::join!(Session::current(dir), Session::current(dir));
    assert_eq!([one.unwrap().id_token, other.unwrap().id_token], [new.as_str(); 2]);
    fs::remove_file(dir.join(TOKEN_FILE)).unwrap();
    Session::current(dir).await.unwrap();
    assert_eq!(fs::read_to_string(dir.join(TOKEN_FILE)).unwrap(), new);
}

#[tokio::test]
async fn a_failed_renewal_matters_only_after_expiry() {
    let dir = tempfile::tempdir().unwrap();
    session(Source::Command("false".to_owned()), 59).save(dir.path()).await.unwrap();
    assert_eq!(Session::current(dir.path()).await.unwrap().id_token, "old");
    session(Source::Provider(Provider::default()), -1).save(dir.path()).await.unwrap();
    let error = keep_fresh(dir.path()).unwrap_err().to_string();
    assert!(error.ends_with("run `quorate login`"), "{error}");
}

#[test]
fn a_wrong_clock_does_not_shorten_a_token() {
    let mut session = session(Source::Provider(Provider::default()), 0);
    session.refresh_token = Some("kept".to_owned());
    session.accept(Tokens { id_token: Some(token(1000, 1300)), refresh_token: None }).unwrap();
    assert_eq!(session.renewal_time() - session.obtained, 240);
    assert_eq!(session.refresh_token.as_deref(), Some("kept"));
}

#[test]
fn a_refused_client_names_its_flag() {
    let text = |code| crate::provider::refused(code, "").to_string();
    assert!(text("unauthorized_client").contains("--client-id"));
    assert!(!text("access_denied").contains("--client-id"));
}
