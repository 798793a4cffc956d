use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use super::*;
use crate::{ETCD_AUTH_KEY, is_protected};

const SECRET: &[u8] = b"/registry/secrets/default/s";
/// The bytes 0 to 31.
const KNOWN_KEY: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";

fn new_keys() -> (Keys, String) {
    let keys = Keys::from_text(&Keys::generate().unwrap()).unwrap();
    let id = keys.ids().remove(0);
    (keys, id)
}

#[test]
fn a_sealed_value_names_its_key_and_opens_again() {
    let (keys, id) = new_keys();
    let sealed = keys.seal(&id, SECRET, b"hunter2").unwrap();
    assert!(!sealed.windows(7).any(|window| window == b"hunter2"));
    assert_ne!(sealed, keys.seal(&id, SECRET, b"hunter2").unwrap(), "nonces must differ");
    assert_eq!(sealed_with(&sealed), Some(id));
    assert_eq!(*keys.open(SECRET, &sealed).unwrap(), *b"hunter2");
    assert_eq!(sealed_with(b"{}"), None);
    assert_eq!(*Keys::default().open(SECRET, b"{}").unwrap(), *b"{}");
}

/// The value was produced by an independent implementation of AES-GCM.
#[test]
fn the_stored_format_is_stable() {
    use base64::Engine as _;
    let sealed = base64::engine::general_purpose::STANDARD.decode("cXVvcmF0ZTplbmM6djE6N2JkMjA3ZTY1Y2M3MDVjYzoAAQIDBAUGBwgJCgsvd7hvoJfwvA3J4n847lnKg0r8//tFSA==").unwrap();
    let keys = Keys::from_text(KNOWN_KEY).unwrap();
    assert_eq!(keys.ids(), ["7bd207e65cc705cc"]);
    assert_eq!(*keys.open(SECRET, &sealed).unwrap(), *b"hunter2");
}

#[test]
fn a_changed_moved_or_truncated_value_is_refused() {
    let (keys, id) = new_keys();
    let sealed = keys.seal(&id, SECRET, b"hunter2").unwrap();
    let is_damaged = |key: &[u8], value: &[u8]| {
        matches!(keys.open(key, value), Err(EncryptionError::Damaged { .. }))
    };
    assert!(is_damaged(b"/registry/secrets/default/other", &sealed));
    for index in 32..sealed.len() {
        let mut changed = sealed.clone();
        changed[index] ^= 1;
        assert!(is_damaged(SECRET, &changed) && is_damaged(SECRET, &sealed[..index]), "{index}");
    }
}

#[test]
fn secrets_and_the_etcd_token_key_are_protected() {
    assert!(is_protected(SECRET) && is_protected(ETCD_AUTH_KEY));
    assert!(!is_protected(b"/registry/secrets.example.com/default/s"));
    assert!(!is_protected(crate::ACTIVE_KEY));
}

#[tokio::test]
async fn a_missing_key_is_named_with_its_file() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("encryption.key");
    assert!(Keys::load(KeySource::File(path.clone())).await.is_err());
    let keys = Keys::load_optional(path.clone()).await.unwrap();
    let (other, id) = new_keys();
    let sealed = other.seal(&id, SECRET, b"x").unwrap();
    let message = keys.open(SECRET, &sealed).unwrap_err().to_string();
    assert!(message.contains(&id) && message.contains(path.to_str().unwrap()), "{message}");

    fs::write(&path, other.to_text()).unwrap();
    keys.require(&id).await.unwrap();
    fs::remove_file(&path).unwrap();
    keys.reload().await.unwrap();
    assert!(keys.ids().is_empty());
    assert!(keys.open(SECRET, &sealed).is_ok(), "a running process keeps its keys");
}

#[tokio::test]
async fn concurrent_appends_to_a_shared_file_lose_no_key() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("encryption.key");
    let mut appends = tokio::task::JoinSet::new();
    for _ in 0..4 {
        let keys = Keys::load_optional(path.clone()).await.unwrap();
        appends.spawn(async move {
            let (new, id) = new_keys();
            keys.append(&new).await.unwrap();
            keys.append(&new).await.unwrap();
            id
        });
    }
    let ids = appends.join_all().await;
    let text = fs::read_to_string(&path).unwrap();
    assert!(ids.iter().all(|id| text.matches(id.as_str()).count() == 1));
    assert_eq!(Keys::from_text(&text).unwrap().ids().len(), 4);
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
}

#[tokio::test]
async fn a_command_supplies_keys_and_its_failures_are_explained() {
    let load = |command: &str| Keys::load(KeySource::Command(command.to_owned()));
    let keys = load(&format!("echo {KNOWN_KEY}")).await.unwrap();
    assert_eq!(keys.ids().len(), 1);
    assert!(!format!("{keys:?}").contains(KNOWN_KEY));
    assert!(matches!(keys.append(&new_keys().0).await, Err(EncryptionError::NoFile)));
    for (command, expected) in [
        ("exit 3", "exit status: 3"),
        ("true", "has no key"),
        ("echo; echo hunter2", "invalid key on line 2"),
        ("exec head -c 70000 /dev/zero", "is larger than"),
    ] {
        let message = load(command).await.unwrap_err().to_string();
        assert!(message.contains(expected) && !message.contains("hunter2"), "{message}");
    }
    let late = crate::source::run("exec sleep 60", Duration::from_millis(10)).await;
    assert!(late.unwrap_err().to_string().contains("did not finish"));
}
