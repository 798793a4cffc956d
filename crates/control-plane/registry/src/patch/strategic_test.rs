use serde_json::json;

use super::*;

fn merged(mut target: Value, patch: Value) -> Value {
    merge(&mut target, &patch, false).unwrap();
    target
}

#[test]
fn containers_are_merged_by_name() {
    let target = json!({"spec": {"containers": [
        {"name": "a", "image": "a:1", "env": [{"name": "X", "value": "1"}]},
        {"name": "b", "image": "b:1"}]}});
    let patch = json!({"spec": {"containers": [
        {"name": "a", "image": "a:2", "env": [{"name": "Y", "value": "2"}]},
        {"name": "b", "$patch": "delete"},
        {"name": "c", "image": "c:1"}]}});
    let want = json!({"spec": {"containers": [
        {"name": "a", "image": "a:2",
         "env": [{"name": "Y", "value": "2"}, {"name": "X", "value": "1"}]},
        {"name": "c", "image": "c:1"}]}});
    assert_eq!(merged(target, patch), want);
}

#[test]
fn ports_merge_key_depends_on_parent() {
    let service = json!({"spec": {"ports": [{"port": 80, "nodePort": 30080}]}});
    let patch = json!({"spec": {"ports": [{"port": 80, "targetPort": 8080}]}});
    let want = json!({"spec": {"ports": [{"port": 80, "nodePort": 30080, "targetPort": 8080}]}});
    assert_eq!(merged(service, patch), want);
    let slice = json!({"ports": [{"port": 80}]});
    assert_eq!(merged(slice, json!({"ports": [{"port": 81}]})), json!({"ports": [{"port": 81}]}));
}

/// `kubectl taint node n1 a-` sends the remaining taints.
#[test]
fn lists_without_merge_key_are_replaced() {
    let taint = |key: &str| json!({"key": key, "effect": "NoSchedule"});
    let node = json!({"spec": {"taints": [taint("a"), taint("b")]}});
    let patch = json!({"spec": {"taints": [taint("b")]}});
    assert_eq!(merged(node, patch.clone()), patch);
    let account = json!({"imagePullSecrets": [{"name": "a"}]});
    let patch = json!({"imagePullSecrets": [{"name": "b"}]});
    assert_eq!(merged(account.clone(), patch.clone()), patch);
    let both = json!({"spec": {"imagePullSecrets": [{"name": "b"}, {"name": "a"}]}});
    assert_eq!(merged(json!({"spec": account}), json!({"spec": patch})), both);
}

#[test]
fn applies_replace_retain_and_delete_directives() {
    let target = json!({"a": {"x": 1, "y": 2}, "strategy": {"type": "R", "rollingUpdate": {}},
                        "metadata": {"finalizers": ["a/b", "c/d"]}, "gone": 1});
    let patch = json!({
        "a": {"$patch": "replace", "z": 3},
        "strategy": {"$retainKeys": ["type"], "type": "Recreate"},
        "metadata": {"$deleteFromPrimitiveList/finalizers": ["a/b"], "finalizers": ["e/f"]},
        "gone": null});
    let want = json!({"a": {"z": 3}, "strategy": {"type": "Recreate"},
                      "metadata": {"finalizers": ["e/f", "c/d"]}});
    assert_eq!(merged(target, patch), want);
    assert!(merge(&mut json!({}), &json!({"a": {"$patch": "shred"}}), false).is_err());
    assert!(merge(&mut json!({}), &json!({"env": [{"value": 1}]}), false).is_err());
}

/// One container for each letter. A capital one is the deletion of its container.
fn containers(letters: &str) -> Value {
    let item = |letter: char| match letter.to_ascii_lowercase() {
        name if name == letter => json!({"name": name}),
        name => json!({"name": name, "$patch": "delete"}),
    };
    letters.chars().map(item).collect()
}

#[test]
fn lists_are_ordered_as_in_kubernetes() {
    for (items, order, wanted) in [
        ("x", "", "xabc"),
        ("b", "", "abc"),
        ("bx", "", "abxc"),
        ("xb", "", "xabc"),
        ("ca", "", "bca"),
        ("Bx", "", "xac"),
        ("", "ca", "bca"),
        ("x", "xba", "xbac"),
        ("x", "ax", "axbc"),
        ("x", "abcx", "abcx"),
        ("xC", "ax", "abx"),
    ] {
        let mut patch = json!({});
        for (field, letters) in [("containers", items), ("$setElementOrder/containers", order)] {
            if !letters.is_empty() {
                patch[field] = containers(letters);
            }
        }
        let result = merged(json!({"containers": containers("abc")}), patch);
        assert_eq!(result["containers"], containers(wanted), "{items} in the order {order:?}");
    }
}

#[test]
fn stored_order_can_be_kept() {
    let mut target = json!({"containers": containers("abc")});
    merge(&mut target, &json!({"containers": containers("xca")}), true).unwrap();
    assert_eq!(target["containers"], containers("abcx"));
}

#[test]
fn repeated_merge_keys_are_limited() {
    let patch = |item: Value, count| json!({"containers": vec![item; count]});
    let nested = json!({"name": "a", "env": []});
    assert!(merge(&mut json!({}), &patch(nested.clone(), MAX_REPEATS + 1), false).is_ok());
    let error = merge(&mut json!({}), &patch(nested, MAX_REPEATS + 2), false).unwrap_err();
    assert!(error.starts_with("more than 100 items repeat the name"), "{error}");
    assert!(merge(&mut json!({}), &patch(json!({"name": "a"}), 1000), false).is_ok());
}
