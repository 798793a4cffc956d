use serde_json::json;

use super::*;
use crate::pods::fake::parse;

#[test]
fn container_security_context_overrides_pod() {
    let pod = parse(json!({"runAsUser": 1, "runAsGroup": 2, "fsGroup": 3}));
    let container = parse(json!({"runAsUser": 5, "readOnlyRootFilesystem": true}));
    let security = security(Some(&pod), Some(&container), "").unwrap();
    assert_eq!(security.user, "5:2");
    assert_eq!(security.groups, ["3"]);
    assert!(security.read_only && !security.privileged);
}

#[test]
fn enforces_run_as_non_root() {
    for (user, fine) in [
        ("1000", true),
        ("1000:0", true),
        ("", false),
        ("0:5", false),
        ("root", false),
        ("web", false),
    ] {
        assert_eq!(check_non_root(user).is_ok(), fine, "{user}");
    }
    let pod: Pod = parse(json!({"spec": {"containers": [],
        "securityContext": {"runAsNonRoot": true}}}));
    assert!(leaves_user_to_image(&pod, &parse(json!({"name": "c"}))));
    let own = json!({"name": "c", "securityContext": {"runAsUser": 7}});
    assert!(!leaves_user_to_image(&pod, &parse(own)));
    let root = parse(json!({"runAsNonRoot": true, "runAsUser": 0}));
    assert!(security(None, Some(&root), "").unwrap_err().to_string().contains("runAsUser is 0"));
    let open = parse(json!({"seccompProfile": {"type": "Unconfined"}}));
    assert!(security(None, Some(&open), "").unwrap().unconfined);
}

#[test]
fn run_as_group_alone_keeps_image_user() {
    let group: SecurityContext = parse(json!({"runAsGroup": 3000}));
    let careful: SecurityContext = parse(json!({"runAsGroup": 3000, "runAsNonRoot": true}));
    for (image_user, user) in
        [("1000", "1000:3000"), ("1000:1000", "1000:3000"), ("web", "web:3000"), ("", "0:3000")]
    {
        assert_eq!(security(None, Some(&group), image_user).unwrap().user, user);
    }
    assert_eq!(security(None, Some(&careful), "1000:1000").unwrap().user, "1000:3000");
    let error = security(None, Some(&careful), "").unwrap_err().to_string();
    assert!(error.contains("image will run as root"), "{error}");
    let pod = Pod::default();
    let own = json!({"name": "c", "securityContext": {"runAsGroup": 3000}});
    assert!(leaves_user_to_image(&pod, &parse(own)), "the image has to be looked at");
    assert!(!leaves_user_to_image(&pod, &parse(json!({"name": "c"}))));
}
