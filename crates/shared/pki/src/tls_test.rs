use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use super::*;
use crate::{CertificateAuthority, LiveTls, Profile, save_bundle};

/// Three certificates, of which the first is saved as `node`.
fn saved() -> (tempfile::TempDir, [Tls; 3]) {
    let (authority, dir) = (CertificateAuthority::new().unwrap(), tempfile::tempdir().unwrap());
    let all = [(); 3].map(|()| authority.issue(&Profile::node("n1")).unwrap());
    save_bundle(dir.path(), authority.certificate()).unwrap();
    all[0].save(dir.path(), "node").unwrap();
    (dir, all)
}

#[test]
fn an_interrupted_save_leaves_a_matching_pair() {
    let (dir, [first, second, third]) = saved();
    let load = || Tls::load(dir.path(), "node").unwrap();
    fs::write(dir.path().join("node.key.next"), &second.key).unwrap();
    assert_eq!(load(), first);
    fs::write(dir.path().join("node.crt"), &second.cert).unwrap();
    assert_eq!(load(), second);
    third.save(dir.path(), "node").unwrap();
    assert_eq!(load(), third);
    assert!(!dir.path().join("node.key.next").exists());
}

#[test]
fn a_new_key_is_private_and_a_replaced_one_keeps_its_mode() {
    let (dir, [_, second, _]) = saved();
    let key = dir.path().join("node.key");
    let mode = || fs::metadata(&key).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(), 0o600);
    fs::set_permissions(&key, fs::Permissions::from_mode(0o640)).unwrap();
    second.save(dir.path(), "node").unwrap();
    assert_eq!(mode(), 0o640);
}

#[test]
fn only_a_valid_change_is_published() {
    let (dir, [first, second, _]) = saved();
    let live = LiveTls::load(dir.path(), "node").unwrap();
    let changes = live.subscribe();
    assert!(!live.reload().unwrap());
    fs::write(dir.path().join("node.crt"), &second.cert).unwrap();
    assert!(live.reload().is_err());
    assert!(*live.current() == first && !changes.has_changed().unwrap());
    fs::write(dir.path().join("node.key"), &second.key).unwrap();
    assert!(live.reload().unwrap());
    assert!(*live.current() == second && changes.has_changed().unwrap());
    assert!(save_bundle(dir.path(), "").is_err());
    fs::write(dir.path().join("ca.crt"), "").unwrap();
    assert!(live.reload().unwrap_err().to_string().contains("ca.crt"));
}
