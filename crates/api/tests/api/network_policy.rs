//! Tests of the NetworkPolicies and peers that node sessions receive.

use quorate_client::v1;
use quorate_objects::kinds;
use quorate_registry::WriteOptions;
use serde_json::json;

use crate::agent::NodeSession;
use crate::master::{Master, pod};
use crate::nodes::{assignments, session};

async fn next_changes(session: &mut NodeSession) -> v1::NetworkPolicies {
    loop {
        if let Some(policies) = assignments(session).await.policies {
            return policies;
        }
    }
}

#[tokio::test]
async fn sends_policy_with_pod_then_peer_deltas() {
    let master = Master::start().await;
    let (registry, options) = (&master.registry, WriteOptions::default());
    let mut session = session(&master, 1).await;
    assert_eq!(assignments(&mut session).await.policies, Some(v1::NetworkPolicies::default()));

    let dns =
        json!({"namespaceSelector": {}, "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}}});
    let policy = json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
        "metadata": {"name": "p", "namespace": "default"},
        "spec": {"podSelector": {}, "ingress": [{}], "egress": [
            {"to": [{"podSelector": {}}], "ports": [{"port": "web"}]},
            {"to": [dns]},
        ]},
    });
    registry.create(policy, &options).await.unwrap();
    registry.create(pod("own", Some("n1")), &options).await.unwrap();
    let policies = loop {
        let message = assignments(&mut session).await;
        if message.set.iter().any(|object| object.name == "own") {
            break message.policies.unwrap();
        }
        assert_eq!(message.policies, None, "it selects no pod of the node yet");
    };
    assert_eq!(policies.set[0].ingress_groups, [0]);
    let groups: Vec<_> =
        policies.groups.iter().map(|group| (group.id, group.cluster_dns)).collect();
    let ids = &policies.set[0].egress_groups;
    assert_eq!(groups, [(ids[0], false), (ids[1], true)]);

    let mut remote = pod("remote", Some("n2"));
    remote["spec"]["containers"][0]["ports"] = json!([{"name": "web", "containerPort": 8080}]);
    registry.create(remote.clone(), &options).await.unwrap();
    remote["status"] = json!({"phase": "Running", "podIP": "10.1.2.3"});
    registry.update_status(remote.clone(), &options).await.unwrap();
    let added = next_changes(&mut session).await.groups.remove(0).added;
    let peer =
        |protocol: &str, port| v1::Peer { address: 0x0a01_0203, protocol: protocol.into(), port };
    assert_eq!(added, [peer("", 0), peer("TCP", 8080)]);
    remote["status"]["phase"] = json!("Succeeded");
    registry.update_status(remote, &options).await.unwrap();
    assert_eq!(next_changes(&mut session).await.groups[0].removed, added);

    registry.delete(&kinds::NETWORK_POLICY, "default", "p", &Default::default()).await.unwrap();
    assert_eq!(next_changes(&mut session).await.removed[0].name, "p");
}
