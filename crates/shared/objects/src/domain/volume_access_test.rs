use serde_json::json;

use super::*;

fn holder(operation: &str) -> Pod {
    holder_pod(&Holder {
        namespace: "default",
        name: "holder",
        claim: "data",
        operation,
        node: None,
        read_only: true,
    })
}

#[test]
fn hold_exempts_only_its_own_holders() {
    let mut claim = PersistentVolumeClaim::default();
    assert_eq!(holds_back(&claim, None), None);
    claim.metadata.annotations = Some(entry(HOLD, "one"));
    let held = |pod: Pod| holds_back(&claim, pod.metadata.labels.as_ref()).is_some();
    assert!(held(Pod::default()) && held(holder("two")));
    assert!(!held(holder("one")));
}

#[test]
fn tools_are_from_a_fixed_list() {
    let mut spec = holder("one").spec.unwrap();
    assert_eq!(check_tools(RSYNC, &spec), Ok(()));
    assert!(check_tools("/usr/bin/env", &spec).unwrap_err().contains("must be"));
    spec.containers[0].image = Some("nginx".to_owned());
    assert!(check_tools(RSYNC, &spec).unwrap_err().contains(HOLDER_IMAGE));
}

#[test]
fn staging_pvc_is_unbound_and_empty() {
    let claim = json!({"metadata": {"namespace": "a", "labels": {"app": "db"}}, "spec": {
        "storageClassName": "local", "volumeName": "pv",
        "dataSource": {"kind": "PersistentVolumeClaim", "name": "other"},
    }});
    let staging = staging_claim(&serde_json::from_value(claim).unwrap(), "s", "one", Some("n2"));
    let staging = serde_json::to_value(staging).unwrap();
    assert_eq!(staging["spec"], json!({"storageClassName": "local"}));
    assert_eq!(staging["metadata"]["labels"], json!({OPERATION_LABEL: "one"}));
    assert_eq!(staging["metadata"]["annotations"][SELECTED_NODE], "n2");
}
