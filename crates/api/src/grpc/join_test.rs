use quorate_admin::Admin;
use quorate_objects::bootstrap_token;
use quorate_pki::Subject;
use quorate_registry::{Registry, RegistryOptions};
use quorate_serve::auth::Auth;
use quorate_store::MemoryStore;
use serde_json::json;
use tempfile::TempDir;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::*;

const TEST_TIMEOUT: Duration = Duration::from_secs(20);

/// Stops the registry and deletes the certificates on drop.
pub(in crate::grpc) type Guard = (DropGuard, TempDir);

pub(in crate::grpc) async fn service() -> (ClusterService, Guard) {
    let (service, guard) = without_roles().await;
    service.registry.ensure_system_roles(None).await.unwrap();
    (service, guard)
}

async fn without_roles() -> (ClusterService, Guard) {
    let (cancel, dir) = (CancellationToken::new(), tempfile::tempdir().unwrap());
    let store = MemoryStore::new();
    let registry = Registry::start(store.clone(), RegistryOptions::default(), cancel.clone());
    registry.wait_synced(TEST_TIMEOUT).await.unwrap();
    registry.ensure_system_objects(None).await.unwrap();
    let credentials = Credentials::for_tests(store.clone(), registry.clone(), dir.path()).unwrap();
    let service = ClusterService {
        leader: crate::grpc::leader::Leader { store: store.clone(), tls: None },
        auth: Arc::new(Auth::new(registry.clone())),
        registry,
        store,
        cluster_id: "blue".into(),
        version: String::new(),
        admin: Admin { credentials: Some(credentials), ..Admin::default() },
        master_options: Vec::new(),
        join_options: Vec::new(),
    };
    (service, (cancel.drop_guard(), dir))
}

/// The user that a join token with this extra group authenticates as.
fn bearer(group: &str) -> Option<Arc<User>> {
    let groups = [bootstrap_token::GROUP, group].map(str::to_owned).to_vec();
    Some(Arc::new(User { name: "system:bootstrap:abcdef".into(), groups, ..User::default() }))
}

fn joining(name: &str) -> v1::JoiningNode {
    let signing_request = quorate_pki::request().unwrap().1;
    v1::JoiningNode { name: name.into(), signing_request, ..v1::JoiningNode::default() }
}

fn request(new: v1::JoiningNode) -> v1::JoinRequest {
    v1::JoinRequest { machine: Some(Machine::Node(new)) }
}

fn node(name: &str) -> v1::JoinRequest {
    request(joining(name))
}

pub(in crate::grpc) async fn create_node(service: &ClusterService, name: &str) {
    let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}});
    service.registry.create(node, &WriteOptions::default()).await.unwrap();
}

#[tokio::test]
async fn node_certificate_requires_valid_unused_name() {
    let (service, _stop) = service().await;
    let nodes = || bearer(bootstrap_token::NODES);
    let joined = service.handle_join(nodes(), node("n1")).await.unwrap();
    assert_eq!((joined.cluster_id.as_str(), joined.master), ("blue", None));
    let certificate = CertificateDer::from_pem_slice(joined.certificate.as_bytes()).unwrap();
    let subject = Subject::of(&certificate).unwrap();
    assert_eq!(subject.common_name, "system:node:n1");
    assert_eq!(subject.organisations, ["system:nodes"]);

    create_node(&service, "n1").await;
    let taken = service.handle_join(nodes(), node("n1")).await.unwrap_err();
    assert_eq!(taken.code(), Code::AlreadyExists, "{taken}");
    let wrong = service.handle_join(nodes(), node("N 1")).await.unwrap_err();
    assert!(wrong.message().starts_with("name: "), "{wrong}");
    let unsigned = request(v1::JoiningNode { signing_request: "x".into(), ..joining("n2") });
    let wrong = service.handle_join(nodes(), unsigned).await.unwrap_err();
    assert!(wrong.message().starts_with("signing_request: "), "{wrong}");
}

#[tokio::test]
async fn node_token_cannot_join_master() {
    let (service, _stop) = service().await;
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
    // `MemoryStore` cannot add members, so `Unimplemented` means that authorization passed.
    let passed = service.handle_join(bearer(bootstrap_token::MASTERS), master()).await.unwrap_err();
    assert_eq!(passed.code(), Code::Unimplemented, "{passed}");
    let refused = service.handle_join(bearer("system:bootstrappers:other"), node("n1")).await;
    assert_eq!(refused.unwrap_err().code(), Code::PermissionDenied);
    let known = service.handle_join(bearer(bootstrap_token::MASTERS), node("n1")).await;
    assert!(known.is_ok(), "who may join as a master runs an agent, too");
}

#[tokio::test]
async fn join_without_ca_key_is_unavailable() {
    let (mut service, _stop) = service().await;
    service.admin.credentials = None;
    let refused =
        service.handle_join(bearer(bootstrap_token::NODES), node("n1")).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable, "{refused}");
    assert!(refused.message().contains("ca.key"), "{refused}");
}

#[tokio::test]
async fn join_before_default_roles_is_retryable() {
    let (service, _stop) = without_roles().await;
    let early = service.handle_join(bearer(bootstrap_token::NODES), node("n1")).await.unwrap_err();
    assert_eq!(early.code(), Code::Unavailable, "{early}");
    service.registry.ensure_system_roles(None).await.unwrap();
    service.handle_join(bearer(bootstrap_token::NODES), node("n1")).await.unwrap();
}

#[tokio::test]
async fn node_cannot_take_master_name() {
    let (service, _stop) = service().await;
    let name = service.store.status().name;
    let taken = service.handle_join(bearer(bootstrap_token::NODES), node(&name)).await.unwrap_err();
    assert_eq!(taken.code(), Code::AlreadyExists, "{taken}");
    assert!(taken.message().contains(&format!("master {name:?} already exists")), "{taken}");
}

#[tokio::test]
async fn node_rejoins_with_its_original_key() {
    let (service, _stop) = service().await;
    let join = async |new| service.handle_join(bearer(bootstrap_token::NODES), request(new)).await;
    let first = joining("n1");
    let previous_certificate = join(first.clone()).await.unwrap().certificate;
    create_node(&service, "n1").await;
    let inspected = join(v1::JoiningNode { inspect: true, ..joining("n1") }).await.unwrap();
    assert!(inspected.certificate.is_empty() && !inspected.ca_bundle.is_empty());
    let again = v1::JoiningNode { previous_certificate, ..first };
    let signing_request = joining("n1").signing_request;
    join(v1::JoiningNode { signing_request, ..again.clone() }).await.unwrap_err();
    assert!(!join(again).await.unwrap().certificate.is_empty());
}

#[tokio::test]
async fn only_owning_master_can_reclaim_node_name() {
    let (service, _stop) = service().await;
    let own = service.store.status();
    create_node(&service, &own.name).await;
    create_node(&service, "n1").await;
    let join = async |group: &str, name: &str, id: u64| {
        let master = Some(v1::Member { id, name: name.to_owned(), ..v1::Member::default() });
        let new = v1::JoiningNode { master, ..joining(name) };
        service.handle_join(bearer(group), request(new)).await.map(drop).map_err(|e| e.code())
    };
    let (nodes, masters) = (bootstrap_token::NODES, bootstrap_token::MASTERS);
    assert_eq!(join(nodes, &own.name, own.id).await, Err(Code::PermissionDenied));
    assert_eq!(join(masters, &own.name, 0).await, Err(Code::AlreadyExists));
    assert_eq!(join(masters, "n1", 0).await, Err(Code::AlreadyExists));
    assert_eq!(join(masters, &own.name, own.id).await, Ok(()));
}
