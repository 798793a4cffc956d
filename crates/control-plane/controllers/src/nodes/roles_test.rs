use serde_json::json;

use super::*;

#[test]
fn label_follows_masters_unless_user_set() {
    let node = json!({"status": {"addresses": [
        {"type": "InternalIP", "address": "192.0.2.1"}, {"type": "Hostname", "address": "a"},
    ]}});
    let node: Node = serde_json::from_value(node).unwrap();
    let elsewhere = ["https://192.0.2.11:7001".to_owned()];
    assert_eq!(relabelled(&node, &elsewhere), None);
    for url in ["https://192.0.2.1:7001", "https://a:7001"] {
        let here = [url.to_owned()];
        let mut labelled = relabelled(&node, &here).unwrap();
        assert!(labelled.metadata.labels.as_ref().unwrap().contains_key(LABEL));
        assert_eq!(relabelled(&labelled, &here), None);
        assert!(relabelled(&labelled, &elsewhere).unwrap().metadata.labels.unwrap().is_empty());
        labelled.metadata.annotations = None;
        assert_eq!(relabelled(&labelled, &elsewhere), None);
    }
}
