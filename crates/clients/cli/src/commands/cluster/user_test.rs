use quorate_client::MasterEntry;
use quorate_pki::{CertificateAuthority, Profile};

use super::*;

#[test]
fn the_output_directory_is_a_cluster_directory_of_that_user_only() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path().join("alice");
    let tls = CertificateAuthority::new().unwrap().issue(&Profile::user("alice")).unwrap();
    let url = "https://127.0.0.1:7001".to_owned();
    let masters = vec![MasterEntry { name: "m1".into(), url, ..MasterEntry::default() }];
    let file = ClusterFile { masters, ..ClusterFile::default() };

    prepare_directory(&dir, "alice").unwrap();
    write_directory(&dir, &describe_cluster(&file, &[]), &tls, "config").unwrap();
    let written = ClusterFile::load(&dir).unwrap();
    assert_eq!(written.urls(), file.urls());
    assert_eq!(written.tls().unwrap().unwrap().cert, tls.cert);
    prepare_directory(&dir, "alice").unwrap();
    assert!(prepare_directory(&dir, "bob").is_err());
}

#[test]
fn a_file_is_refused_and_a_failed_attempt_can_be_repeated() {
    let temporary = tempfile::tempdir().unwrap();
    let (file, dir) = (temporary.path().join("file"), temporary.path().join("alice"));
    std::fs::write(&file, "").unwrap();
    assert!(prepare_directory(&file, "alice").is_err());
    prepare_directory(&dir, "alice").unwrap();
    prepare_directory(&dir, "alice").unwrap();
}

#[test]
fn user_without_role_shows_none() {
    for (role, namespace, shown) in [
        ("", "", ["<none>", "<none>"]),
        ("view", "", ["view", "<all>"]),
        ("edit", "shop", ["edit", "shop"]),
    ] {
        let (role, namespace) = (role.to_owned(), namespace.to_owned());
        let cells = row(v1::UserCredential { role, namespace, ..v1::UserCredential::default() });
        assert_eq!(cells[1..3], shown);
    }
}

#[test]
fn a_user_gets_the_masters_that_have_just_joined() {
    let (name, url) = ("m1".to_owned(), "https://public:7001".to_owned());
    let masters = vec![MasterEntry { name, url, ..Default::default() }];
    let file = ClusterFile { masters, ..ClusterFile::default() };
    let members = ["m1", "m2", ""].map(|name| v1::Member {
        name: name.to_owned(),
        client_url: format!("https://{name}:7001"),
        ..v1::Member::default()
    });
    let expected = json!([
        {"name": "m1", "url": "https://public:7001"}, {"name": "m2", "url": "https://m2:7001"},
    ]);
    assert_eq!(describe_cluster(&file, &members)["masters"], expected);
}
