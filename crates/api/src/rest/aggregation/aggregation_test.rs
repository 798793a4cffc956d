use serde_json::json;

use super::*;

#[test]
fn forwards_only_the_authenticated_identity() {
    let mut client = HeaderMap::new();
    for name in ["x-remote-user", "x-remote-group", "authorization", "impersonate-user", "accept"] {
        client.insert(name, HeaderValue::from_static("from-client"));
    }
    let extra = BTreeMap::from([("a/b".to_owned(), vec!["c".to_owned()])]);
    let mut user =
        User { name: "ann".into(), uid: String::new(), groups: vec!["dev".into()], extra };
    let sent = headers::for_backend(&client, &user).unwrap();
    assert_eq!(sent.len(), 4, "{sent:?}");
    assert_eq!(sent["x-remote-user"], "ann");
    assert_eq!(sent["x-remote-group"], "dev");
    assert_eq!(sent["x-remote-extra-a%2fb"], "c");
    assert_eq!(sent["accept"], "from-client");
    user.groups = vec![" dev".into()];
    assert!(headers::for_backend(&client, &user).is_err());
}

#[test]
fn rejects_ambiguous_paths() {
    assert!(check_path("/apis/a.io/v1/").is_ok());
    for rest in ["a/../b", "a/%2e%2e/b", "a%2Fb", "a//b"] {
        assert!(check_path(&format!("/apis/a.io/v1/{rest}")).is_err(), "{rest}");
    }
    let query = [("labelSelector", "a=b".to_owned()), ("empty", String::new())];
    assert_eq!(suffix(&["pods", "*", "a?"], &query).unwrap(), "/pods/*/a%3F?labelSelector=a%3Db");
    assert!(suffix(&["..", "x"], &[]).is_err());
}

#[test]
fn built_in_group_versions_are_not_proxied() {
    let spec = |group: &str| -> APIServiceSpec {
        let service = json!({"namespace": "a", "name": "b", "port": 443});
        serde_json::from_value(json!({"group": group, "version": "v1beta1", "service": service}))
            .unwrap()
    };
    assert!(Backend::of(&spec("metrics.k8s.io")).is_none());
    assert_eq!(Backend::of(&spec("custom.metrics.k8s.io")).unwrap().host, "b.a.svc:443");
}

#[test]
fn converts_resource_lists_and_rejects_malformed_ones() {
    let list = json!({"resources": [
        {"name": "bees/status", "kind": "Bee", "namespaced": true, "verbs": ["get"]},
        {"name": "bees", "kind": "Bee", "namespaced": true, "verbs": ["list"]},
        {"name": "pods/rate", "kind": "MetricValueList", "namespaced": true, "verbs": ["get"]},
    ]});
    let found = probe::resources("a.io", "v1", &list).unwrap();
    assert_eq!(found[0]["responseKind"], json!({"group": "a.io", "version": "v1", "kind": "Bee"}));
    assert_eq!(found[0]["subresources"][0]["subresource"], "status");
    assert_eq!(found[1]["responseKind"]["kind"], "");
    assert!(probe::resources("a.io", "v1", &json!({"resources": [{"name": 1}]})).is_err());
}
