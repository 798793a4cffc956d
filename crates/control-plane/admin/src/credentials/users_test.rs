use super::*;
use crate::credentials::testing::{Master, info, request, until};

fn user(name: &str, role: &str, namespace: &str) -> v1::AddUserRequest {
    let (name, role, namespace) = (name.to_owned(), role.to_owned(), namespace.to_owned());
    v1::AddUserRequest { name, role, namespace, ttl_seconds: 0, signing_request: request() }
}

async fn start() -> Master {
    let master = Master::start().await;
    master.registry.ensure_system_roles(None).await.unwrap();
    master
}

/// The namespace and role of each binding.
async fn roles(master: &Master, name: &str) -> Vec<String> {
    master.registry.sync_cache(Consistency::Linearizable).await.unwrap();
    let bindings = master.credentials.bindings(name);
    let role = |it: &Object| it.value()["roleRef"]["name"].as_str().unwrap().to_owned();
    bindings.iter().map(|it| format!("{}/{}", it.namespace(), role(it))).collect()
}

#[tokio::test]
async fn a_user_has_one_role_and_is_revoked_with_all_certificates() {
    const NAME: &str = "alice@example.com";
    let master = start().await;
    let credentials = &master.credentials;
    let first = credentials.add_user(&user(NAME, "view", "")).await.unwrap();
    assert_eq!(info(&first.certificate).subject.common_name, NAME);
    assert_eq!(roles(&master, NAME).await, ["/view"]);
    let second = credentials.add_user(&user(NAME, "edit", "default")).await.unwrap();
    assert_eq!(second.previous.as_ref().unwrap().role, "view");
    assert_eq!(roles(&master, NAME).await, ["default/edit"]);
    assert_eq!(credentials.list_users().await.unwrap()[0].state, "valid");

    credentials.revoke_user(NAME).await.unwrap();
    until(|| master.is_revoked(&first.certificate) && master.is_revoked(&second.certificate)).await;
    assert!(roles(&master, NAME).await.is_empty());
    assert!(credentials.list_users().await.unwrap().is_empty());
    assert!(matches!(credentials.revoke_user(NAME).await, Err(AdminError::NotFound(_))));

    let third = credentials.add_user(&user(NAME, "view", "")).await.unwrap();
    credentials.require_unrevoked(&info(&third.certificate)).await.unwrap();
    assert!(credentials.require_unrevoked(&info(&first.certificate)).await.is_err());
}

#[tokio::test]
async fn a_refused_user_leaves_nothing_behind() {
    let master = start().await;
    for (wrong, text) in [
        (user("system:node:n1", "view", ""), "reserved"),
        (user("kubernetes-admin", "view", ""), "reserved"),
        (user("a/b", "view", ""), "must consist of"),
        (user("bob", "absent", ""), "ClusterRole"),
        (user("bob", "view", "absent"), "namespace"),
        (v1::AddUserRequest { ttl_seconds: u64::MAX, ..user("bob", "view", "") }, "ttl"),
        (v1::AddUserRequest { signing_request: "x".into(), ..user("bob", "view", "") }, "signing"),
    ] {
        let error = master.credentials.add_user(&wrong).await.unwrap_err().to_string();
        assert!(error.contains(text), "{error}");
    }
    assert!(master.credentials.list_users().await.unwrap().is_empty());
}
