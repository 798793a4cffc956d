#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::time::Duration;

use quorate_objects::bootstrap_token;
use quorate_pki::{CertificateAuthority, Subject};
use quorate_registry::{Registry, RegistryOptions, WriteOptions};
use quorate_store::MemoryStore;
use serde_json::json;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::*;
use crate::auth::Auth;
use crate::grpc::cluster::JoinOptions;

const TEST_TIMEOUT: Duration = Duration::from_secs(20);

async fn service(joining: Option<JoinOptions>) -> (ClusterService, DropGuard) {
    let (service, stop) = without_roles(joining).await;
    service.registry.ensure_system_roles(None).await.unwrap();
    (service, stop)
}

async fn without_roles(joining: Option<JoinOptions>) -> (ClusterService, DropGuard) {
    let cancel = CancellationToken::new();
    let store = MemoryStore::new();
    let registry = Registry::start(store.clone(), RegistryOptions::default(), cancel.clone());
    registry.wait_synced(TEST_TIMEOUT).await.unwrap();
    registry.ensure_system_objects(None).await.unwrap();
    let service = ClusterService {
        auth: Arc::new(Auth::new(registry.clone())),
        registry,
        store,
        cluster_id: "blue".into(),
        version: String::new(),
        joining: joining.map(Arc::new),
        master_options: Vec::new(),
    };
    (service, cancel.drop_guard())
}

fn joining() -> JoinOptions {
    JoinOptions { authority: CertificateAuthority::new().unwrap(), service: None }
}

/// Whoever shows a token with these groups.
fn bearer(group: &str) -> Option<Arc<User>> {
    let groups = [bootstrap_token::GROUP, group].map(str::to_owned).to_vec();
    Some(Arc::new(User { name: "system:bootstrap:abcdef".into(), groups, ..User::default() }))
}

fn node(name: &str) -> v1::JoinRequest {
    let signing_request = quorate_pki::request().unwrap().1;
    let new = v1::JoiningNode { name: name.into(), signing_request };
    v1::JoinRequest { machine: Some(Machine::Node(new)) }
}

#[tokio::test]
async fn a_node_gets_the_certificate_of_its_name_and_no_other() {
    let (service, _stop) = service(Some(joining())).await;
    let nodes = || bearer(bootstrap_token::NODES);
    let joined = service.handle_join(nodes(), node("n1")).await.unwrap();
    assert_eq!((joined.cluster_id.as_str(), joined.master), ("blue", None));
    let certificate = CertificateDer::from_pem_slice(joined.certificate.as_bytes()).unwrap();
    let subject = Subject::of(&certificate).unwrap();
    assert_eq!(subject.common_name, "system:node:n1");
    assert_eq!(subject.organisations, ["system:nodes"]);

    let there = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}});
    service.registry.create(there, &WriteOptions::default()).await.unwrap();
    let taken = service.handle_join(nodes(), node("n1")).await.unwrap_err();
    assert_eq!(taken.code(), Code::AlreadyExists, "{taken}");
    let wrong = service.handle_join(nodes(), node("N 1")).await.unwrap_err();
    assert!(wrong.message().starts_with("name: "), "{wrong}");
    let new = v1::JoiningNode { name: "n2".into(), signing_request: "x".into() };
    let unsigned = v1::JoinRequest { machine: Some(Machine::Node(new)) };
    let wrong = service.handle_join(nodes(), unsigned).await.unwrap_err();
    assert!(wrong.message().starts_with("signing_request: "), "{wrong}");
}

#[tokio::test]
async fn a_token_for_nodes_makes_no_master() {
    let (service, _stop) = service(Some(joining())).await;
    let master = || {
        let new = v1::AddMemberRequest {
            name: "m4".into(),
            client_url: "https://192.0.2.4:7001".into(),
            peer_url: "https://192.0.2.4:7101".into(),
            learner: false,
        };
        v1::JoinRequest { machine: Some(Machine::Master(new)) }
    };
    for caller in [bearer(bootstrap_token::NODES), bearer("system:bootstrappers:other")] {
        let refused = service.handle_join(caller, master()).await.unwrap_err();
        assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
    }
    // The store in memory has no members: the request has come as far as that.
    let passed = service.handle_join(bearer(bootstrap_token::MASTERS), master()).await.unwrap_err();
    assert_eq!(passed.code(), Code::Unimplemented, "{passed}");
    let refused = service.handle_join(bearer("system:bootstrappers:other"), node("n1")).await;
    assert_eq!(refused.unwrap_err().code(), Code::PermissionDenied);
    let known = service.handle_join(bearer(bootstrap_token::MASTERS), node("n1")).await;
    assert!(known.is_ok(), "who may join as a master runs an agent, too");
}

#[tokio::test]
async fn without_the_authoritys_key_another_master_is_asked() {
    let (service, _stop) = service(None).await;
    let refused =
        service.handle_join(bearer(bootstrap_token::NODES), node("n1")).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable, "{refused}");
    assert!(refused.message().contains("ca.key"), "{refused}");
}

#[tokio::test]
async fn a_join_before_the_default_roles_exist_is_told_to_retry() {
    let (service, _stop) = without_roles(Some(joining())).await;
    let early = service.handle_join(bearer(bootstrap_token::NODES), node("n1")).await.unwrap_err();
    assert_eq!(early.code(), Code::Unavailable, "{early}");
    service.registry.ensure_system_roles(None).await.unwrap();
    service.handle_join(bearer(bootstrap_token::NODES), node("n1")).await.unwrap();
}

#[tokio::test]
async fn a_node_is_refused_the_name_of_a_master() {
    let (service, _stop) = service(Some(joining())).await;
    let name = service.store.status().name;
    let taken = service.handle_join(bearer(bootstrap_token::NODES), node(&name)).await.unwrap_err();
    assert_eq!(taken.code(), Code::AlreadyExists, "{taken}");
    assert!(taken.message().contains(&format!("master {name:?} already exists")), "{taken}");
}
