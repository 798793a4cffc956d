use std::os::unix::fs::PermissionsExt as _;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair};

use super::*;
use crate::local::spec::NodeSpec;

fn cluster(nodes: &[(&str, u32)]) -> ClusterSpec {
    let node = |(name, hollow): &(&str, u32)| NodeSpec {
        name: (*name).to_owned(),
        pid: 0,
        data_dir: name.into(),
        address: String::new(),
        hollow: *hollow,
    };
    let nodes = nodes.iter().map(node).collect();
    ClusterSpec { nodes, service_cidr: "10.208.0.0/16".to_owned(), ..ClusterSpec::default() }
}

fn der(pki: &Path, file: &str) -> Vec<u8> {
    let pem = fs::read_to_string(pki.join(format!("{file}.crt"))).unwrap();
    let base64: String = pem.lines().filter(|line| !line.starts_with('-')).collect();
    base64::Engine::decode(&base64::engine::general_purpose::STANDARD, base64).unwrap()
}

fn subject(pki: &Path, file: &str) -> (String, Vec<String>) {
    let subject = quorate_pki::Subject::of(&der(pki, file)).unwrap();
    (subject.common_name, subject.organisations)
}

fn holds(der: &[u8], bytes: &[u8]) -> bool {
    der.windows(bytes.len()).any(|window| window == bytes)
}

/// A machine with a master and a node of the same name.
fn machine(name: &str, host: &str) -> Machines {
    Machines {
        masters: vec![(name.into(), vec![host.into()])],
        nodes: vec![name.into()],
        services: "10.208.0.0/16".parse().unwrap(),
    }
}

#[test]
fn a_certificate_says_who_bears_it() {
    let dir = tempfile::tempdir().unwrap();
    ensure(dir.path(), &cluster(&[("n1", 0), ("hollow", 9)])).unwrap();
    for (file, name, organisation) in [
        ("master", "system:quorate:master", "system:masters"),
        ("admin", "kubernetes-admin", "system:masters"),
        ("node", "system:quorate:endpoint", "system:quorate:endpoints"),
        ("node-n1", "system:node:n1", "system:nodes"),
        ("node-hollow", "system:node:hollow", "system:masters"),
    ] {
        let wanted = (name.to_owned(), vec![organisation.to_owned()]);
        assert_eq!(subject(dir.path(), file), wanted, "{file}");
    }
    // An authority whose key is lost can sign nothing more: all are made anew.
    fs::remove_file(dir.path().join("ca.key")).unwrap();
    let before = fs::read(dir.path().join("master.crt")).unwrap();
    ensure(dir.path(), &cluster(&[("n1", 0)])).unwrap();
    assert_ne!(fs::read(dir.path().join("master.crt")).unwrap(), before);
}

#[test]
fn keys_are_private_and_made_once() {
    let dir = tempfile::tempdir().unwrap();
    let pki = dir.path().join("pki");
    ensure(&pki, &cluster(&[("n1", 0)])).unwrap();
    let read = || fs::read_to_string(pki.join("master.key")).unwrap();
    let first = read();
    for role in ["ca", "master", "node", "admin", "node-n1"] {
        let mode = fs::metadata(pki.join(format!("{role}.key"))).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{role}.key");
    }
    // A node that comes later gets its own from the same authority.
    let authority = fs::read_to_string(pki.join("ca.crt")).unwrap();
    ensure(&pki, &cluster(&[("n1", 0), ("n2", 0)])).unwrap();
    assert_eq!(read(), first);
    assert_eq!(fs::read_to_string(pki.join("ca.crt")).unwrap(), authority);
    for role in ["master", "node", "admin", "node-n1", "node-n2"] {
        Tls::load(&pki, role).unwrap();
    }
}

#[test]
fn each_machine_has_a_folder_with_what_it_needs() {
    let dir = tempfile::tempdir().unwrap();
    let pki = dir.path().join("pki");
    let made = add(&pki, &machine("m1", "192.0.2.1")).unwrap();
    assert_eq!(made, ["admin", "monitoring", "node", "m1/master", "m1/node-m1"]);
    for (file, name, organisation) in [
        ("admin", "kubernetes-admin", "system:masters"),
        ("monitoring", "system:quorate:monitoring", "system:monitoring"),
        ("m1/master", "system:quorate:master", "system:masters"),
        ("m1/node-m1", "system:node:m1", "system:nodes"),
    ] {
        assert_eq!(subject(&pki, file), (name.to_owned(), vec![organisation.to_owned()]), "{file}");
        let mode = fs::metadata(pki.join(format!("{file}.key"))).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{file}.key");
    }
    for role in ["master", "node-m1"] {
        Tls::load(&pki.join("m1"), role).unwrap();
    }
    let (master, node) = (der(&pki, "m1/master"), der(&pki, "m1/node-m1"));
    // Its URL's host, the endpoint's, and the Service `kubernetes`.
    for address in [[192, 0, 2, 1], [127, 0, 0, 1], [10, 208, 0, 1]] {
        assert!(holds(&master, &address), "{address:?}");
    }
    assert!(holds(&master, b"kubernetes.default.svc"));
    // serverAuth, 1.3.6.1.5.5.7.3.1
    let serves = [0x2b, 6, 1, 5, 5, 7, 3, 1];
    assert!(holds(&master, &serves) && !holds(&node, &serves));
}

#[test]
fn an_authority_is_never_replaced() {
    let dir = tempfile::tempdir().unwrap();
    // Somebody else has made it.
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "Example Ltd");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().unwrap();
    let authority = params.self_signed(&key).unwrap().pem();
    fs::write(dir.path().join("ca.crt"), &authority).unwrap();
    fs::write(dir.path().join("ca.key"), key.serialize_pem()).unwrap();
    add(dir.path(), &machine("m1", "m1.example")).unwrap();
    assert!(holds(&der(dir.path(), "m1/master"), b"Example Ltd"), "the issuer");
    // A machine that comes later.
    let made = add(dir.path(), &machine("m2", "m2.example")).unwrap();
    assert_eq!(made, ["m2/master", "m2/node-m2"]);
    assert_eq!(fs::read_to_string(dir.path().join("m2/ca.crt")).unwrap(), authority);
    fs::remove_file(dir.path().join("ca.key")).unwrap();
    let refused = add(dir.path(), &machine("m3", "m3.example")).unwrap_err().to_string();
    assert!(refused.contains("ca.key is missing"), "{refused}");
    assert_eq!(fs::read_to_string(dir.path().join("ca.crt")).unwrap(), authority);
}

#[test]
fn masters_share_the_encryption_key_of_a_new_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let key = |machine: &str| fs::read_to_string(dir.path().join(machine).join(KEY_FILE)).ok();
    add(dir.path(), &machine("m1", "m1.example")).unwrap();
    let later = Machines { nodes: vec!["n1".into()], ..machine("m2", "m2.example") };
    add(dir.path(), &later).unwrap();
    assert!(key("m1").is_some() && key("m1") == key("m2"));
    assert_eq!(key("n1"), None);
    let mode = fs::metadata(dir.path().join("m2").join(KEY_FILE)).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    // An existing cluster without a key gets none.
    fs::remove_file(dir.path().join(KEY_FILE)).unwrap();
    add(dir.path(), &machine("m3", "m3.example")).unwrap();
    assert_eq!((key(""), key("m3")), (None, None));
}

#[test]
fn a_reissued_node_certificate_keeps_the_ca_bundle() {
    let dir = tempfile::tempdir().unwrap();
    ensure(dir.path(), &cluster(&[("n1", 0)])).unwrap();
    let before = Tls::load(dir.path(), "node-n1").unwrap();
    let bundle = format!("{}{}", CertificateAuthority::new().unwrap().certificate(), before.ca);
    fs::write(dir.path().join("ca.crt"), &bundle).unwrap();
    reissue_node(dir.path(), "n1").unwrap();
    let after = Tls::load(dir.path(), "node-n1").unwrap();
    assert_ne!(after.info().unwrap().id, before.info().unwrap().id);
    assert_eq!(after.ca, bundle);
}
