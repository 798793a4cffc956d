use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt as _;
use quorate_proto::etcd::authpb::{Permission, UserAddOptions, permission::Type};
use quorate_proto::etcd::etcdserverpb as pb;
use quorate_proto::etcd::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcd::etcdserverpb::auth_server::Auth as _;
use quorate_proto::etcd::etcdserverpb::cluster_server::Cluster as _;
use quorate_proto::etcd::etcdserverpb::kv_server::Kv as _;
use quorate_proto::etcd::etcdserverpb::lease_server::Lease as _;
use quorate_proto::etcd::etcdserverpb::maintenance_server::Maintenance as _;
use quorate_proto::etcd::v3electionpb::election_server::Election as _;
use quorate_proto::etcd::v3electionpb::{CampaignRequest, LeaderRequest};
use quorate_registry::{LeaderLossSignal, Registry, RegistryOptions};
use quorate_serve::auth::User;
use quorate_serve::faulty_store::FaultyStore;
use quorate_store::MemoryStore;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Request, Status};

use crate::Etcd;
use crate::access::EtcdCaller;
use crate::testing::{etcd, on, put_of, refused, soon};

/// Builds a request with an auth token, or without one if `token` is empty.
fn by<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    if !token.is_empty() {
        request.metadata_mut().insert("token", token.parse().unwrap());
    }
    request
}

fn user(name: &str, password: &str) -> pb::AuthUserAddRequest {
    pb::AuthUserAddRequest { name: name.into(), password: password.into(), ..Default::default() }
}

async fn grant(etcd: &Etcd, token: &str, user: &str, role: &str) -> Result<(), Status> {
    let request = pb::AuthUserGrantRoleRequest { user: user.into(), role: role.into() };
    etcd.user_grant_role(by(token, request)).await.map(drop)
}

async fn permit(etcd: &Etcd, token: &str, role: &str, kind: Type, key: &str, end: &str) {
    let perm = Permission {
        perm_type: kind.into(),
        key: key.to_owned().into(),
        range_end: end.to_owned().into(),
    };
    let request = pb::AuthRoleGrantPermissionRequest { name: role.into(), perm: Some(perm) };
    etcd.role_grant_permission(by(token, request)).await.unwrap();
}

async fn log_in(etcd: &Etcd, name: &str, password: &str) -> Result<String, Status> {
    let request = pb::AuthenticateRequest { name: name.into(), password: password.into() };
    Ok(etcd.authenticate(Request::new(request)).await?.into_inner().token)
}

/// Enables authentication with two users, root and alice, and returns their tokens. Alice may read
/// the prefix "a" and write the key "ab". Each password equals the user name.
async fn enabled(etcd: &Etcd) -> (String, String) {
    for name in ["root", "alice"] {
        etcd.user_add(by("", user(name, name))).await.unwrap();
    }
    grant(etcd, "", "root", "root").await.unwrap();
    etcd.role_add(by("", pb::AuthRoleAddRequest { name: "r".into() })).await.unwrap();
    permit(etcd, "", "r", Type::Read, "a", "b").await;
    permit(etcd, "", "r", Type::Readwrite, "ab", "").await;
    grant(etcd, "", "alice", "r").await.unwrap();
    etcd.auth_enable(by("", pb::AuthEnableRequest {})).await.unwrap();
    (log_in(etcd, "root", "root").await.unwrap(), log_in(etcd, "alice", "alice").await.unwrap())
}

async fn put(etcd: &Etcd, token: &str, key: &str) -> Result<(), Status> {
    etcd.put(by(token, put_of(key, "v"))).await.map(drop)
}

async fn read(etcd: &Etcd, token: &str, key: &str, end: &str) -> Result<(), Status> {
    let request = pb::RangeRequest {
        key: key.to_owned().into(),
        range_end: end.to_owned().into(),
        ..Default::default()
    };
    etcd.range(by(token, request)).await.map(drop)
}

#[tokio::test]
async fn user_and_role_validation_matches_etcd() {
    let etcd = etcd().await;
    let wrong = Code::FailedPrecondition;
    let enable = async || etcd.auth_enable(by("", pb::AuthEnableRequest {})).await;
    refused(enable().await, wrong, "root user does not exist");
    etcd.user_add(by("", user("root", "x"))).await.unwrap();
    refused(enable().await, wrong, "root user does not have root role");
    refused(etcd.user_add(by("", user("root", "x"))).await, wrong, "user name already exists");
    let nameless = etcd.user_add(by("", user("", "x"))).await;
    refused(nameless, Code::InvalidArgument, "user name is empty");
    refused(grant(&etcd, "", "bob", "r").await, wrong, "user name not found");
    refused(grant(&etcd, "", "root", "r").await, wrong, "role name not found");
    refused(log_in(&etcd, "root", "x").await, wrong, "authentication is not enabled");

    let role = || by("", pb::AuthRoleAddRequest { name: "r".into() });
    etcd.role_add(role()).await.unwrap();
    refused(etcd.role_add(role()).await, wrong, "role name already exists");
    permit(&etcd, "", "r", Type::Read, "k", "").await;
    permit(&etcd, "", "r", Type::Write, "k", "").await;
    let get = pb::AuthRoleGetRequest { role: "r".into() };
    let permissions = etcd.role_get(by("", get)).await.unwrap().into_inner().perm;
    assert_eq!(permissions.len(), 1, "the same range is granted anew: {permissions:?}");
    assert_eq!(permissions[0].perm_type(), Type::Write);
    grant(&etcd, "", "root", "r").await.unwrap();
    etcd.role_delete(by("", pb::AuthRoleDeleteRequest { role: "r".into() })).await.unwrap();
    let get = pb::AuthUserGetRequest { name: "root".into() };
    let roles = etcd.user_get(by("", get)).await.unwrap().into_inner().roles;
    assert!(roles.is_empty(), "a role that is gone is nobody's: {roles:?}");
}

#[tokio::test]
async fn permissions_apply_to_every_request_type() {
    let etcd = etcd().await;
    let (root, alice) = enabled(&etcd).await;
    let denied = Code::PermissionDenied;
    put(&etcd, &root, "anything").await.unwrap();
    put(&etcd, &alice, "ab").await.unwrap();
    read(&etcd, &alice, "a", "b").await.unwrap();
    refused(put(&etcd, &alice, "ac").await, denied, "permission denied");
    refused(read(&etcd, &alice, "a", "c").await, denied, "permission denied");
    refused(put(&etcd, "", "ab").await, Code::InvalidArgument, "user name is empty");
    refused(put(&etcd, "nonsense", "ab").await, Code::Unauthenticated, "invalid auth token");
    let delete = pb::DeleteRangeRequest { key: "ac".into(), ..Default::default() };
    refused(etcd.delete_range(by(&alice, delete)).await, denied, "permission denied");
    let hidden = pb::TxnRequest {
        failure: vec![pb::RequestOp {
            request: Some(pb::request_op::Request::RequestPut(put_of("ac", ""))),
        }],
        ..Default::default()
    };
    refused(etcd.txn(by(&alice, hidden)).await, denied, "permission denied");
    let compare = pb::Compare { key: "x".into(), ..Default::default() };
    let peek = pb::TxnRequest { compare: vec![compare], ..Default::default() };
    refused(etcd.txn(by(&alice, peek)).await, denied, "permission denied");

    let grant = pb::LeaseGrantRequest { ttl: 60, id: 7 };
    refused(etcd.lease_grant(by("", grant)).await, Code::InvalidArgument, "user name is empty");
    etcd.lease_grant(by(&root, grant)).await.unwrap();
    let leased = pb::PutRequest { lease: 7, ..put_of("x", "") };
    etcd.put(by(&root, leased)).await.unwrap();
    let revoke = etcd.lease_revoke(by(&alice, pb::LeaseRevokeRequest { id: 7 })).await;
    refused(revoke, denied, "permission denied");

    let list = etcd.user_list(by(&alice, pb::AuthUserListRequest {})).await;
    refused(list, denied, "permission denied");
    let own = pb::AuthUserGetRequest { name: "alice".into() };
    etcd.user_get(by(&alice, own)).await.unwrap();
    let hash = etcd.hash(by(&alice, pb::HashRequest {})).await;
    refused(hash, denied, "permission denied");
    refused(put(&etcd, &root, "/registry/a").await, denied, "permission denied");
}

#[tokio::test]
async fn unauthenticated_requests_are_rejected() {
    let etcd = etcd().await;
    let (root, alice) = enabled(&etcd).await;
    etcd.lease_grant(by(&root, pb::LeaseGrantRequest { ttl: 60, id: 7 })).await.unwrap();
    let (wrong, nameless) = (Code::InvalidArgument, "user name is empty");
    let compact = || pb::CompactionRequest { revision: 2, physical: false };
    refused(etcd.compact(by("", compact())).await, wrong, nameless);
    refused(etcd.compact(by(&alice, compact())).await, Code::PermissionDenied, "permission denied");
    etcd.compact(by(&root, compact())).await.unwrap();
    refused(etcd.lease_revoke(by("", pb::LeaseRevokeRequest { id: 7 })).await, wrong, nameless);
    refused(etcd.member_list(by("", pb::MemberListRequest::default())).await, wrong, nameless);
    let campaign = CampaignRequest { name: "election".into(), ..CampaignRequest::default() };
    refused(etcd.campaign(by("", campaign)).await, wrong, nameless);
    assert_eq!(etcd.store.leases().await.unwrap(), [7], "the refused campaign granted no lease");
}

/// `etcdctl endpoint health` lists alarms, so it must work for non-root users.
#[tokio::test]
async fn any_user_lists_alarms_only_root_modifies() {
    let etcd = etcd().await;
    let (root, alice) = enabled(&etcd).await;
    let alarm = |action: AlarmAction| pb::AlarmRequest {
        action: action.into(),
        alarm: pb::AlarmType::Nospace.into(),
        ..Default::default()
    };
    let seen = etcd.alarm(by(&alice, alarm(AlarmAction::Get))).await.unwrap().into_inner();
    assert_eq!(seen.alarms, []);
    let nameless = etcd.alarm(by("", alarm(AlarmAction::Get))).await;
    refused(nameless, Code::InvalidArgument, "user name is empty");
    let raise = etcd.alarm(by(&alice, alarm(AlarmAction::Activate))).await;
    refused(raise, Code::PermissionDenied, "permission denied");
    etcd.alarm(by(&root, alarm(AlarmAction::Deactivate))).await.unwrap();
}

/// Otherwise a user could block the owner from revoking a lease by attaching a key to it.
#[tokio::test]
async fn attaching_to_lease_requires_revoke_permission() {
    let etcd = etcd().await;
    let (root, alice) = enabled(&etcd).await;
    let attached = |key: &str| pb::PutRequest { lease: 7, ..put_of(key, "") };
    etcd.lease_grant(by(&root, pb::LeaseGrantRequest { ttl: 60, id: 7 })).await.unwrap();
    for _ in 0..2 {
        etcd.put(by(&alice, attached("ab"))).await.unwrap();
    }
    etcd.put(by(&root, attached("x"))).await.unwrap();
    let denied = Code::PermissionDenied;
    refused(etcd.put(by(&alice, attached("ab"))).await, denied, "permission denied");
    let nested = pb::request_op::Request::RequestPut(attached("ab"));
    let success = vec![pb::RequestOp { request: Some(nested) }];
    let hidden = pb::TxnRequest { success, ..Default::default() };
    refused(etcd.txn(by(&alice, hidden)).await, denied, "permission denied");
    put(&etcd, &alice, "ab").await.unwrap();
}

/// A user's permissions can change while a stream is open.
#[tokio::test]
async fn each_new_watch_rechecks_permissions() {
    let etcd = etcd().await;
    let (root, alice) = enabled(&etcd).await;
    let (requests, inbound) = mpsc::channel(1);
    let caller = EtcdCaller::of(&by(&alice, ()));
    let mut responses =
        etcd.watch_stream(caller, LeaderLossSignal::default(), ReceiverStream::new(inbound));
    let mut refusal = async || {
        let create = pb::WatchCreateRequest { key: "ab".into(), ..Default::default() };
        let union = pb::watch_request::RequestUnion::CreateRequest(create);
        requests.send(Ok(pb::WatchRequest { request_union: Some(union) })).await.unwrap();
        let response = soon(responses.next()).await.unwrap().unwrap();
        assert!(response.created && response.canceled != response.cancel_reason.is_empty());
        assert_eq!(response.canceled, response.watch_id == -1, "not the id of the one that runs");
        response.cancel_reason
    };
    assert_eq!(refusal().await, "");
    let revoke = pb::AuthUserRevokeRoleRequest { name: "alice".into(), role: "r".into() };
    etcd.user_revoke_role(by(&root, revoke)).await.unwrap();
    let denied = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
    assert_eq!(refusal().await, denied);
    let delete = pb::AuthUserDeleteRequest { name: "alice".into() };
    etcd.user_delete(by(&root, delete)).await.unwrap();
    let invalid = "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token";
    assert_eq!(refusal().await, invalid);
}

/// An election's name could be a prefix of the reserved key that stores the users.
#[tokio::test]
async fn elections_do_not_expose_reserved_keys() {
    let etcd = etcd().await;
    let (root, _) = enabled(&etcd).await;
    let of = |name: &'static str| by(&root, LeaderRequest { name: name.into() });
    let mut reserved = Vec::new();
    for name in ["\0quorate/etcd", "\0quorate", "\0"] {
        let status = etcd.leader(of(name)).await.unwrap_err();
        assert_eq!(status.message(), "election: no leader", "{name:?}");
        reserved.push(etcd.observe(of(name)).await.unwrap().into_inner());
    }
    let mut other = etcd.observe(of("e")).await.unwrap().into_inner();
    etcd.role_add(by(&root, pb::AuthRoleAddRequest { name: "new".into() })).await.unwrap();
    put(&etcd, &root, "e/1").await.unwrap();
    let seen = soon(other.next()).await.unwrap().unwrap().kv.unwrap();
    assert_eq!(seen.key, "e/1", "observers have seen what there was");
    etcd.cancel.cancel();
    for mut silent in reserved {
        let status = soon(silent.next()).await.unwrap().unwrap_err();
        assert_eq!(status.code(), Code::Unavailable, "the end is the first that is heard");
    }
}

#[tokio::test]
async fn password_change_or_user_deletion_invalidates_tokens() {
    let etcd = etcd().await;
    let (root, alice) = enabled(&etcd).await;
    let failed = "authentication failed, invalid user ID or password";
    refused(log_in(&etcd, "alice", "wrong").await, Code::InvalidArgument, failed);
    refused(log_in(&etcd, "nobody", "x").await, Code::InvalidArgument, failed);
    let change = pb::AuthUserChangePasswordRequest {
        name: "alice".into(),
        password: "new".into(),
        ..Default::default()
    };
    etcd.user_change_password(by(&root, change)).await.unwrap();
    refused(put(&etcd, &alice, "ab").await, Code::Unauthenticated, "invalid auth token");
    let alice = log_in(&etcd, "alice", "new").await.unwrap();
    put(&etcd, &alice, "ab").await.unwrap();
    // Replace the hex-encoded name "alice" with "root".
    let forged = alice.replace("616c696365", "726f6f74");
    assert_ne!(forged, alice);
    refused(put(&etcd, &forged, "x").await, Code::Unauthenticated, "invalid auth token");

    let delete = |name: &str| by(&root, pb::AuthUserDeleteRequest { name: name.into() });
    let root_gone = etcd.user_delete(delete("root")).await;
    refused(root_gone, Code::InvalidArgument, "invalid auth management");
    etcd.user_delete(delete("alice")).await.unwrap();
    refused(put(&etcd, &alice, "ab").await, Code::Unauthenticated, "invalid auth token");

    let silent = pb::AuthUserAddRequest {
        options: Some(UserAddOptions { no_password: true }),
        ..user("bob", "")
    };
    etcd.user_add(by(&root, silent)).await.unwrap();
    refused(log_in(&etcd, "bob", "").await, Code::InvalidArgument, failed);
    etcd.auth_disable(by(&root, pb::AuthDisableRequest {})).await.unwrap();
    put(&etcd, "", "free").await.unwrap();
}

#[tokio::test]
async fn auth_state_propagates_to_all_masters() {
    let store = MemoryStore::new();
    let first = on(store.clone(), |_| {}).await;
    let second = on(store.clone(), |_| {}).await;
    let (root, _) = enabled(&first).await;
    soon(async {
        while put(&second, "", "x").await.is_ok() {
            tokio::task::yield_now().await;
        }
    })
    .await;
    put(&second, &root, "x").await.unwrap();
    let third = on(store, |_| {}).await;
    refused(put(&third, "", "x").await, Code::InvalidArgument, "user name is empty");
    put(&third, &root, "x").await.unwrap();
}

/// The restarted master's local data is stale, so it may serve only serializable reads until it has
/// synced.
#[tokio::test]
async fn restarted_master_syncs_users_before_serving() {
    let store = MemoryStore::new();
    let (root, _) = enabled(&on(store.clone(), |_| {}).await).await;
    let returned = FaultyStore::new(store);
    returned.behind.store(true, Ordering::Relaxed);
    returned.cut_off.store(true, Ordering::Relaxed);
    let etcd = on(returned.clone(), |_| {}).await;
    let mut hasty = by("", put_of("x", ""));
    hasty.set_timeout(Duration::from_millis(1));
    refused(etcd.put(hasty).await, Code::Unavailable, "no leader");
    returned.cut_off.store(false, Ordering::Relaxed);
    refused(put(&etcd, "", "x").await, Code::InvalidArgument, "user name is empty");
    put(&etcd, &root, "x").await.unwrap();
}

#[tokio::test]
async fn non_ascii_user_can_log_in() {
    let etcd = etcd().await;
    let (root, _) = enabled(&etcd).await;
    etcd.user_add(by(&root, user("zoë", "x"))).await.unwrap();
    grant(&etcd, &root, "zoë", "r").await.unwrap();
    let zoe = log_in(&etcd, "zoë", "x").await.unwrap();
    put(&etcd, &zoe, "ab").await.unwrap();
}

/// Builds a request as if sent over TLS by a member of the Kubernetes group `group`.
fn from<T>(group: &str, token: &str, message: T) -> Request<T> {
    let mut request = by(token, message);
    let groups = vec![group.to_owned()];
    request.extensions_mut().insert(Arc::new(User { groups, ..User::default() }));
    request
}

/// Over TLS, Kubernetes authorization applies first, then etcd's users and roles.
#[tokio::test]
async fn unprivileged_tls_callers_are_denied() {
    let store = MemoryStore::new();
    let cancel = CancellationToken::new();
    let registry = Registry::start(store.clone(), RegistryOptions::default(), cancel.clone());
    let auth = Arc::new(quorate_serve::auth::Auth::new(registry));
    let etcd = on(store, |options| options.auth = Some(auth)).await;
    let object = || put_of("/registry/configmaps/default/a", "x");
    let secrets = || pb::RangeRequest {
        key: "/registry/secrets/".into(),
        range_end: "/registry/secrets0".into(),
        ..Default::default()
    };
    let no = Code::PermissionDenied;
    for group in ["system:nodes", "system:authenticated"] {
        refused(etcd.put(from(group, "", put_of("a", "b"))).await, no, "permission denied");
        refused(etcd.range(from(group, "", secrets())).await, no, "permission denied");
        let add = etcd.user_add(from(group, "", user("eve", "x"))).await;
        refused(add, no, "permission denied");
    }
    refused(etcd.put(by("", put_of("a", "b"))).await, no, "permission denied");
    let masters = "system:masters";
    etcd.put(from(masters, "", put_of("a", "b"))).await.unwrap();
    etcd.put(from(masters, "", object())).await.unwrap();
    etcd.range(from(masters, "", secrets())).await.unwrap();
    etcd.user_add(from(masters, "", user("root", "x"))).await.unwrap();
    let grant = pb::AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() };
    etcd.user_grant_role(from(masters, "", grant)).await.unwrap();
    etcd.auth_enable(from(masters, "", pb::AuthEnableRequest {})).await.unwrap();
    // With etcd authentication enabled, any logged-in etcd user has access, except to Kubernetes
    // objects and snapshots.
    let root = log_in(&etcd, "root", "x").await.unwrap();
    let of_node = "system:nodes";
    let nameless = etcd.put(from(of_node, "", put_of("a", "b"))).await;
    refused(nameless, Code::InvalidArgument, "user name is empty");
    etcd.put(from(of_node, &root, put_of("a", "b"))).await.unwrap();
    refused(etcd.range(from(of_node, &root, secrets())).await, no, "permission denied");
    refused(etcd.put(from(of_node, &root, object())).await, no, "permission denied");
    let snapshot = etcd.snapshot(from(of_node, &root, pb::SnapshotRequest::default())).await;
    refused(snapshot.map(drop), no, "permission denied");
    cancel.cancel();
}
