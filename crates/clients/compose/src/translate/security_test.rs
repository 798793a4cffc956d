use super::*;
use crate::translate::testing::*;

#[test]
fn numeric_users_are_fields_and_names_an_annotation() {
    for (user, context) in [
        ("'50000:0'", json!({"runAsUser": 50000, "runAsGroup": 0})),
        ("root", json!({"runAsUser": 0})),
        ("':'", json!(null)),
    ] {
        let app = web(&format!("user: {user}"));
        assert_eq!(app.container("web")["securityContext"], context, "{user}");
        assert_eq!(app.pod("web").get("nodeSelector"), None);
    }
    for user in ["postgres", "1000:staff"] {
        let app = web(&format!("user: '{user}'"));
        assert_eq!(app.template("web")["metadata"]["annotations"]["user.quorate.dev/web"], user);
        assert_eq!(app.pod("web")["nodeSelector"][NAMED_USERS_LABEL], "true");
    }
}

#[test]
fn confinement_is_kept() {
    let app =
        web("read_only: true, cap_drop: [ALL], cap_add: [CAP_CHOWN], init: true, group_add: [5], \
         security_opt: ['no-new-privileges:true', 'label:level:s0:c1'], \
         sysctls: {net.core.somaxconn: 1024}");
    let expected = json!({
        "readOnlyRootFilesystem": true,
        "allowPrivilegeEscalation": false,
        "capabilities": {"add": ["CHOWN"], "drop": ["ALL"]},
        "seLinuxOptions": {"level": "s0:c1"},
    });
    assert_eq!(app.container("web")["securityContext"], expected);
    let sysctls = json!([{"name": "net.core.somaxconn", "value": "1024"}]);
    assert_eq!(
        app.pod("web")["securityContext"],
        json!({"supplementalGroups": [5], "sysctls": sysctls})
    );
    assert_eq!(app.pod("web")["shareProcessNamespace"], true);
    assert_eq!(web("init: true, pid: host").pod("web").get("shareProcessNamespace"), None);
}

#[test]
fn what_cannot_be_enforced_is_refused() {
    assert_refused("security_opt: ['seccomp=profile.json']", "is not supported");
    assert_refused("group_add: [docker]", "use its number");
    assert_refused("sysctls: {vm.max_map_count: 1}", "belongs to the node");
    assert_refused("pid: 'container:other'", "cannot join");
}
