use std::os::unix::fs::PermissionsExt as _;

use quorate_pki::{CertificateAuthority, Profile};

use super::*;

fn cluster(id: &str) -> SavedCluster {
    let file = json!({
        "cluster_id": id,
        "masters": [{"name": "m1", "url": "https://127.0.0.1:1"}],
        "endpoint": {"url": "https://127.0.0.1:2", "fallback": true},
    });
    SavedCluster {
        file: serde_json::from_value(file).unwrap(),
        tls: Some(CertificateAuthority::new().unwrap().issue(&Profile::admin()).unwrap()),
        encryption_keys: Some(Keys::generate().unwrap()),
    }
}

fn with_prod() -> (tempfile::TempDir, Contexts, PathBuf) {
    let home = tempfile::tempdir().unwrap();
    let contexts = Contexts::at(home.path());
    let directory = cluster("a").save(&contexts, "prod").unwrap();
    (home, contexts, directory)
}

#[test]
fn saved_files_are_private() {
    let (_home, contexts, directory) = with_prod();
    for file in ["", "cluster.json", "pki/admin.key", "pki/encryption.key"] {
        assert_eq!(directory.join(file).metadata().unwrap().permissions().mode() & 0o077, 0);
    }
    assert_eq!(contexts.load("prod").unwrap().urls(), ["https://127.0.0.1:1"]);
    assert_eq!(contexts.current().unwrap(), Contexts::DEFAULT);
}

#[test]
fn keys_outlive_update_and_removal() {
    let (_home, contexts, _) = with_prod();
    cluster("a").save(&contexts, "prod").unwrap();
    let kept = remove(&contexts, "prod").unwrap().unwrap();
    let keys = fs::read_to_string(kept.join("pki/encryption.key")).unwrap();
    assert_eq!(Keys::from_text(&keys).unwrap().ids().len(), 2);
    assert!(!kept.join("pki/admin.key").exists() && names(&contexts).unwrap().is_empty());

    SavedCluster { encryption_keys: None, ..cluster("b") }.save(&contexts, "prod").unwrap();
    assert_eq!(remove(&contexts, "prod").unwrap(), None);
}

#[test]
fn refused_update_changes_nothing() {
    let (_home, contexts, directory) = with_prod();
    let before = SavedCluster::read(&directory).unwrap().tls;
    let mut broken = cluster("a");
    broken.tls.as_mut().unwrap().key.clear();
    for bad in [cluster("b"), cluster(""), broken] {
        assert!(bad.save(&contexts, "prod").is_err());
        assert_eq!(SavedCluster::read(&directory).unwrap().tls, before);
    }
    for name in ["", "default", "..", "a/b", "-a", "a b"] {
        assert!(cluster("a").save(&contexts, name).is_err(), "{name}");
    }
}

#[test]
fn an_ipv6_address_needs_brackets() {
    let (_home, _, directory) = with_prod();
    let read = |url: &str| {
        let file = json!({"masters": [{"name": "m1", "url": url}]});
        fs::write(directory.join("cluster.json"), file.to_string()).unwrap();
        SavedCluster::read(&directory)
    };
    assert!(read("https://[2001:db8::11]:7001").is_ok());
    assert!(read("https://2001:db8::11:7001").is_err());
}

#[test]
fn only_its_own_cluster_repairs_a_damaged_context() {
    let (_home, contexts, directory) = with_prod();
    let own = SavedCluster::read(&directory).unwrap();
    fs::write(directory.join("cluster.json"), "{").unwrap();
    assert!(cluster("b").save(&contexts, "prod").is_err());
    own.save(&contexts, "prod").unwrap();
    assert_eq!(SavedCluster::read(&directory).unwrap().tls, own.tls);
}

#[test]
fn broken_selection_never_falls_back() {
    let (home, contexts, directory) = with_prod();
    let problem = || contexts.current().and_then(|it| contexts.load(&it)).unwrap_err().to_string();
    contexts.select("prod").unwrap();
    assert!(contexts.select("absent").is_err());
    fs::write(directory.join("cluster.json"), "{").unwrap();
    assert!(problem().contains("quorate context import prod"));
    remove(&contexts, "prod").unwrap();
    assert!(problem().contains("\"prod\" does not exist"));
    fs::write(home.path().join("current-context"), "").unwrap();
    assert!(problem().contains("quorate context use"));
    contexts.select(Contexts::DEFAULT).unwrap();
    assert_eq!(contexts.current().unwrap(), Contexts::DEFAULT);
}
