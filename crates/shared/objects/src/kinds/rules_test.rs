//! Ratcheted rules and defaults across kinds.

use serde_json::{Value, json};

use super::*;
use crate::kinds_test::{assert_ratcheted, object_of, ready, with, wrong, wrong_update};

fn with_spec(kind: &Kind, spec: Value) -> Value {
    object_of(kind, json!({"spec": spec}))
}

/// A PV or PVC with one more field in its spec.
fn storage(kind: &Kind, field: &str, value: Value) -> Value {
    let mut spec = if *kind == PERSISTENT_VOLUME {
        json!({"capacity": {"storage": "1024Mi"}, "hostPath": {"path": "/a"}})
    } else {
        json!({"resources": {"requests": {"storage": "1024Mi"}}})
    };
    spec["accessModes"] = json!(["ReadWriteOnce"]);
    spec[field] = value;
    with_spec(kind, spec)
}

#[test]
fn metadata() {
    let of = |kind: &Kind, field: &str, value: Value| {
        with(object_of(kind, json!({})), &format!("/metadata/{field}"), value)
    };
    let event = json!({"apiVersion": "v1", "kind": "Event", "name": "a", "uid": "u"});
    for (field, value, suffix) in [
        ("generateName", json!("Web-"), ""),
        ("finalizers", json!(["plain"]), "[0]"),
        ("finalizers", json!(["orphan", "foregroundDeletion"]), ""),
        ("ownerReferences", json!([event]), ""),
    ] {
        assert_ratcheted(of(&CONFIG_MAP, field, value), &format!("metadata.{field}{suffix}"));
    }
    assert!(wrong(of(&CONFIG_MAP, "generateName", json!("web-"))).is_empty());
    assert!(wrong(of(&LEASE, "finalizers", json!(["plain"]))).is_empty());
    assert!(wrong(of(&EVENT, "name", json!("system:node.1"))).is_empty());
}

#[test]
fn network_kinds() {
    let service = |field: &str, value: Value| {
        with_spec(&SERVICE, json!({"ports": [{"port": 80}], field: value}))
    };
    let endpoints =
        |address: Value| object_of(&ENDPOINTS, json!({"subsets": [{"addresses": [address]}]}));
    let slice = |field: &str, value: Value| {
        object_of(&ENDPOINT_SLICE, json!({"addressType": "IPv4", field: value}))
    };
    let block = json!({"ipBlock": {"cidr": "fd00::/64", "except": ["fd01::/80"]}});
    for (value, path) in [
        (service("clusterIPs", json!(["10.208.0.9"])), "spec.clusterIPs"),
        (service("externalIPs", json!(["127.0.0.1"])), "spec.externalIPs[0]"),
        (endpoints(json!({"ip": "169.254.0.1"})), "subsets[0].addresses[0].ip"),
        (endpoints(json!({"ip": "10.0.0.1", "hostname": "A"})), "subsets[0].addresses[0].hostname"),
        (slice("endpoints", json!([{"addresses": ["fd00::1"]}])), "endpoints[0].addresses[0]"),
        (slice("ports", json!([{"port": 1}, {"port": 2}])), "ports[1].name"),
        (
            with_spec(&NETWORK_POLICY, json!({"egress": [{"to": [block]}]})),
            "spec.egress[0].to[0].ipBlock.except[0]",
        ),
    ] {
        assert_ratcheted(value, path);
    }
    assert!(wrong(endpoints(json!({"ip": "127.0.0.1"}))).is_empty());
}

#[test]
fn storage_kinds() {
    let (volume, claim) = (&PERSISTENT_VOLUME, &PERSISTENT_VOLUME_CLAIM);
    let no_terms = json!({"required": {"nodeSelectorTerms": []}});
    for (kind, field, value, suffix) in [
        (volume, "hostPath", json!({"path": "/a/../b"}), ".path"),
        (volume, "nodeAffinity", no_terms, ".required.nodeSelectorTerms"),
        (volume, "storageClassName", json!("Fast"), ""),
        (claim, "storageClassName", json!("Fast"), ""),
        (claim, "dataSourceRef", json!({"kind": "Pod", "name": "a"}), ".kind"),
    ] {
        assert_ratcheted(storage(kind, field, value), &format!("spec.{field}{suffix}"));
    }
    let class = json!({"provisioner": "a", "allowedTopologies": [{}]});
    assert_ratcheted(
        object_of(&STORAGE_CLASS, class),
        "allowedTopologies[0].matchLabelExpressions",
    );
}

#[test]
fn other_kinds() {
    let taint = json!({"key": "a", "effect": "NoSchedule"});
    let limits = json!([{"type": "Container", "max": {"gpu": "1"}}]);
    let timed = json!({"eventTime": "2026-01-01T00:00:00.000000Z"});
    for (value, path) in [
        (with_spec(&NODE, json!({"taints": [taint, taint]})), "spec.taints[1]"),
        (with_spec(&NODE, json!({"podCIDR": "10.0.0.0"})), "spec.podCIDRs[0]"),
        (with_spec(&NAMESPACE, json!({"finalizers": ["plain"]})), "spec.finalizers"),
        (with_spec(&LIMIT_RANGE, json!({"limits": limits})), "spec.limits[0][gpu]"),
        (with_spec(&RESOURCE_QUOTA, json!({"hard": {"pods": "1.5"}})), "spec.hard[pods]"),
        (object_of(&EVENT, timed), "reportingComponent"),
    ] {
        assert_ratcheted(value, path);
    }
    let provided = |id: &str| with_spec(&NODE, json!({"providerID": id}));
    assert!(wrong_update(provided("a"), provided("")).is_empty());
    assert_eq!(wrong_update(provided("a"), provided("b")).len(), 1);
}

#[test]
fn new_defaults_do_not_lock_stored_objects() {
    let source = json!({"kind": "PersistentVolumeClaim", "name": "a"});
    let claim = storage(&PERSISTENT_VOLUME_CLAIM, "dataSource", source.clone());
    let claim = with(with(claim, "/metadata/uid", json!("u")), "/spec/volumeMode", json!("Block"));
    let volume = storage(&PERSISTENT_VOLUME, "volumeMode", json!("Block"));
    let quota = with_spec(&RESOURCE_QUOTA, json!({"hard": {"cpu": "0.5"}}));
    let range =
        with_spec(&LIMIT_RANGE, json!({"limits": [{"type": "Pod", "max": {"cpu": "0.5"}}]}));
    let node = with_spec(&NODE, json!({"podCIDR": "10.0.0.0/24"}));
    for (kind, stored, pointer, expected) in [
        (&PERSISTENT_VOLUME_CLAIM, &claim, "/spec/dataSourceRef", source),
        (&PERSISTENT_VOLUME_CLAIM, &claim, "/spec/resources/requests/storage", json!("1Gi")),
        (&PERSISTENT_VOLUME, &volume, "/spec/hostPath/type", json!("")),
        (&PERSISTENT_VOLUME, &volume, "/spec/capacity/storage", json!("1Gi")),
        (&RESOURCE_QUOTA, &quota, "/spec/hard/cpu", json!("500m")),
        (&LIMIT_RANGE, &range, "/spec/limits/0/max/cpu", json!("500m")),
        (&NODE, &node, "/spec/podCIDRs", json!(["10.0.0.0/24"])),
    ] {
        let new = ready(stored.clone());
        assert_eq!(new.pointer(pointer), Some(&expected), "{pointer}");
        kind.validate_update(&new, stored).unwrap();
    }
}
