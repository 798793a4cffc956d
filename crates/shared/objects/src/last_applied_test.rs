use super::*;
use crate::kinds;

fn three_way(current: &Value, modified: &Value) -> Option<Value> {
    patch(&kinds::DEPLOYMENT, current, modified)
}

/// Applies `modified` to `current` as a master would.
fn applied(current: &Value, modified: &Value) -> Option<Value> {
    let patch = three_way(current, modified)?;
    let mut result = current.clone();
    json_patch::merge(&mut result, &patch);
    Some(result)
}

fn object(spec: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "X", "metadata": {"name": "x"}, "spec": spec})
}

#[test]
fn the_same_again_changes_nothing() {
    let wanted = object(json!({"replicas": 3, "containers": [{"name": "a", "image": "i"}]}));
    let mut current = annotated(&wanted);
    current["spec"]["defaulted"] = json!(true);
    current["spec"]["containers"][0]["pullPolicy"] = json!("Always");
    current["status"] = json!({"ready": 1});
    current["metadata"]["uid"] = json!("u");
    assert_eq!(three_way(&current, &wanted), None);
}

#[test]
fn changes_additions_and_removals() {
    let first = object(json!({"a": 1, "gone": 2, "map": {"x": 1, "y": 2}}));
    let mut current = annotated(&first);
    current["spec"]["foreign"] = json!("stays");
    let second = object(json!({"a": 5, "new": 3, "map": {"x": 1}}));
    let result = applied(&current, &second).unwrap();
    assert_eq!(result["spec"], json!({"a": 5, "new": 3, "map": {"x": 1}, "foreign": "stays"}));
    assert_eq!(three_way(&result, &second), None, "then nothing is left to do");
}

#[test]
fn a_value_that_others_changed_comes_back() {
    let wanted = object(json!({"replicas": 3}));
    let mut current = annotated(&wanted);
    current["spec"]["replicas"] = json!(7);
    assert_eq!(applied(&current, &wanted).unwrap()["spec"]["replicas"], 3);
}

#[test]
fn a_value_that_the_user_never_wrote_is_left_alone() {
    let wanted = object(json!({"image": "a"}));
    let mut current = annotated(&wanted);
    current["spec"]["replicas"] = json!(7);
    let result = applied(&current, &object(json!({"image": "b"}))).unwrap();
    assert_eq!(result["spec"], json!({"image": "b", "replicas": 7}));
}

#[test]
fn lists_with_keys_are_merged() {
    let first = object(json!({"containers": [{"name": "a", "image": "1"}, {"name": "b"}]}));
    let mut current = annotated(&first);
    current["spec"]["containers"][0]["policy"] = json!("default");
    current["spec"]["containers"].as_array_mut().unwrap().push(json!({"name": "sidecar"}));
    let second = object(json!({"containers": [{"name": "a", "image": "2"}]}));
    let result = applied(&current, &second).unwrap();
    assert_eq!(
        result["spec"]["containers"],
        json!([{"name": "a", "image": "2", "policy": "default"}, {"name": "sidecar"}])
    );
}

#[test]
fn lists_without_keys_are_replaced() {
    let first = object(json!({"args": ["a", "b"]}));
    let second = object(json!({"args": ["b"]}));
    let result = applied(&annotated(&first), &second).unwrap();
    assert_eq!(result["spec"]["args"], json!(["b"]));
}

/// Ports are known by their numbers, whatever their names: a new one has defaults of its own.
#[test]
fn items_are_known_by_what_kubernetes_knows_them_by() {
    let first = object(json!({"ports": [{"name": "http", "port": 80}]}));
    let mut current = annotated(&first);
    let live = json!({"name": "http", "port": 80, "protocol": "TCP", "targetPort": 80});
    current["spec"]["ports"] = json!([live]);
    assert_eq!(three_way(&current, &first), None);
    let second = object(json!({"ports": [{"name": "http", "port": 8080}]}));
    let result = applied(&current, &second).unwrap();
    assert_eq!(result["spec"]["ports"], json!([{"name": "http", "port": 8080}]));
    let udp = json!({"name": "quic", "port": 80, "protocol": "UDP"});
    let third = object(json!({"ports": [udp, {"name": "http", "port": 80}]}));
    let result = applied(&current, &third).unwrap();
    assert_eq!(result["spec"]["ports"], json!([udp, live]));
}

#[test]
fn a_list_that_kubernetes_does_not_merge_is_the_users() {
    let mut wanted = object(json!({}));
    wanted["subjects"] = json!([{"kind": "User", "name": "ann"}]);
    let mut current = annotated(&wanted);
    current["subjects"] = json!([{"kind": "User", "name": "ann"}, {"kind": "User", "name": "eve"}]);
    assert_eq!(applied(&current, &wanted).unwrap()["subjects"], wanted["subjects"]);
}

#[test]
fn what_others_put_into_a_list_stays_when_the_user_begins_one() {
    let mut current = annotated(&object(json!({})));
    current["metadata"]["finalizers"] = json!(["protection"]);
    let mut wanted = object(json!({}));
    wanted["metadata"]["finalizers"] = json!(["mine"]);
    let result = applied(&current, &wanted).unwrap();
    assert_eq!(result["metadata"]["finalizers"], json!(["mine", "protection"]));
}

#[test]
fn fields_that_exclude_each_other_do_not_meet() {
    let mut current = annotated(&object(json!({"volumes": [{"name": "a"}]})));
    current["spec"]["strategy"] =
        json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": "25%"}});
    current["spec"]["volumes"][0]["emptyDir"] = json!({});
    let wanted = json!({"strategy": {"type": "Recreate"},
        "volumes": [{"name": "a", "configMap": {"name": "b"}}]});
    assert_eq!(applied(&current, &object(wanted.clone())).unwrap()["spec"], wanted);
    let same = object(json!({"strategy": {"type": "RollingUpdate"}, "volumes": [{"name": "a"}]}));
    let result = applied(&current, &same).unwrap();
    assert_eq!(result["spec"], current["spec"], "defaults that contradict nothing stay");
}

#[test]
fn an_object_that_was_created_without_apply_is_taken_over() {
    let current = object(json!({"a": 1, "b": 2}));
    let result = applied(&current, &object(json!({"a": 1}))).unwrap();
    assert_eq!(result["spec"], json!({"a": 1, "b": 2}));
    assert!(result["metadata"]["annotations"][ANNOTATION].is_string());
}

#[test]
fn an_empty_object_is_a_value() {
    let current = annotated(&object(json!({"minAvailable": 1})));
    let wanted = object(json!({"minAvailable": 1, "selector": {}}));
    assert_eq!(applied(&current, &wanted).unwrap()["spec"], wanted["spec"]);
}

#[test]
fn items_with_a_repeated_key_are_paired_in_order() {
    let env = json!([{"name": "A", "value": "1"}, {"name": "A", "valueFrom": {"x": "y"}}]);
    let wanted = object(json!({"env": env}));
    assert_eq!(three_way(&annotated(&wanted), &wanted), None);
}

#[test]
fn a_preview_ignores_what_normalization_undoes() {
    let container = json!({"name": "a", "image": "a", "args": [],
        "resources": {"limits": {"cpu": 1}}});
    let mut wanted = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "x"},
        "spec": {"containers": [container]}});
    let mut live = annotated(&wanted);
    kinds::POD.default(&mut live).unwrap();
    assert_eq!(preview(&kinds::POD, &live, &wanted), None);
    wanted["spec"]["containers"][0]["image"] = json!("b");
    let merged = preview(&kinds::POD, &live, &wanted).unwrap();
    assert_eq!(merged["spec"]["containers"][0]["image"], "b");
}

#[test]
fn malformed_metadata_is_left_for_validation() {
    for manifest in [json!([]), json!({"metadata": 1}), json!({"metadata": {"annotations": []}})] {
        assert_eq!(annotated(&manifest), manifest);
    }
}
