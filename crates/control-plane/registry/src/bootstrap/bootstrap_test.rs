use serde_json::json;

use super::*;

fn default_binding() -> Value {
    roles::all().into_iter().find(|it| it["roleRef"]["name"] == "system:discovery").unwrap()
}

#[test]
fn binding_regains_subjects_and_keeps_additions() {
    let mut found = default_binding();
    let default = found["subjects"].take()[0].clone();
    assert_eq!(restored(found.clone(), default_binding()), Some(default_binding()));
    let added = json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "Group", "name": "added"});
    found["subjects"] = json!([added]);
    let updated = restored(found, default_binding()).unwrap();
    assert_eq!(updated["subjects"], json!([added, default]));
    assert_eq!(restored(updated, default_binding()), None);
}

#[test]
fn opted_out_or_repurposed_binding_is_kept() {
    for (pointer, value) in [
        ("/metadata/annotations/rbac.authorization.kubernetes.io~1autoupdate", "false"),
        ("/roleRef/name", "cluster-admin"),
    ] {
        let mut found = default_binding();
        found["subjects"] = json!([]);
        *found.pointer_mut(pointer).unwrap() = value.into();
        assert_eq!(restored(found, default_binding()), None, "{pointer}");
    }
}
