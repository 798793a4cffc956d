use serde_json::json;

use super::*;
use crate::commands::compose::testing::stored;

fn node(name: &str, address: &str) -> Object {
    stored(&json!({"metadata": {"name": name}, "status": {"addresses": [{"address": address}]}}))
}

#[test]
fn nodes_on_this_machine_need_no_copy() {
    let note = distribution_note(&["app:1"], Some(&[node("n1", "127.0.0.1")]));
    assert!(note.starts_with("Built app:1 in this machine's Docker"), "{note}");
}

#[test]
fn other_nodes_are_named_with_both_ways_to_reach_them() {
    let nodes = [node("n1", "127.0.0.1"), node("n2", "far.example")];
    let note = distribution_note(&["app:1", "job:1"], Some(&nodes));
    for part in
        ["warning: ", "(n2)", "docker push", "docker save app:1 job:1 | ssh NODE docker load"]
    {
        assert!(note.contains(part), "{note}");
    }
    assert!(distribution_note(&["app:1"], None).contains("docker push"));
}
