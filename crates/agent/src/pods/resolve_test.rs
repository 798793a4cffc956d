#![allow(clippy::unwrap_used, clippy::expect_used)]

use serde_json::json;

use super::*;

fn parse<T: serde::de::DeserializeOwned>(value: serde_json::Value) -> T {
    serde_json::from_value(value).unwrap()
}

#[test]
fn the_pull_policy_follows_the_tag_unless_said() {
    for (image, said, policy) in [
        ("a", None, PullPolicy::Always),
        ("a:latest", None, PullPolicy::Always),
        ("host:5000/a:1", None, PullPolicy::IfNotPresent),
        ("host:5000/a", None, PullPolicy::Always),
        ("a@sha256:00", None, PullPolicy::IfNotPresent),
        ("a", Some("Never"), PullPolicy::Never),
        ("a", Some("IfNotPresent"), PullPolicy::IfNotPresent),
    ] {
        let container: Container =
            parse(json!({"name": "c", "image": image, "imagePullPolicy": said}));
        assert_eq!(pull_policy(&container), policy, "{image} {said:?}");
    }
}

#[test]
fn resources_become_shares_quota_and_bytes() {
    let container: Container = parse(json!({
        "name": "c",
        "resources": {
            "requests": {"cpu": "500m"}, "limits": {"cpu": "2", "memory": "64Mi"}
        },
    }));
    assert_eq!(cpu(&container), Cpu { shares: Some(512), quota: Some(200_000) });
    assert_eq!(limit(&container, "memory").map(quantity::bytes), Some(64 << 20));
}

#[test]
fn host_ports_listen_at_the_nodes_address() {
    let pod: Pod = parse(json!({
        "metadata": {"name": "p", "namespace": "d", "uid": "u"},
        "spec": {"containers": [{"name": "c", "ports": [
            {"containerPort": 80, "hostPort": 8080}, {"containerPort": 81}
        ]}]},
    }));
    let spec = sandbox(&pod, 0, "127.0.1.1".parse().unwrap(), None);
    assert_eq!(spec.hostname, "p");
    assert_eq!(spec.ports.len(), 1);
    assert_eq!((spec.ports[0].host_ip.as_str(), spec.ports[0].host_port), ("127.0.1.1", 8080));
}

#[test]
fn the_containers_security_goes_before_the_pods() {
    let pod = parse(json!({"runAsUser": 1, "runAsGroup": 2, "fsGroup": 3}));
    let container = parse(json!({"runAsUser": 5, "readOnlyRootFilesystem": true}));
    let security = security(Some(&pod), Some(&container), "").unwrap();
    assert_eq!(security.user, "5:2");
    assert_eq!(security.groups, ["3"]);
    assert!(security.read_only && !security.privileged);
}

#[test]
fn a_container_that_must_not_be_root_is_none() {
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
    assert!(security(None, Some(&root), "").unwrap_err().contains("runAsUser is 0"));
    let open = parse(json!({"seccompProfile": {"type": "Unconfined"}}));
    assert!(security(None, Some(&open), "").unwrap().unconfined);
}

#[test]
fn a_group_alone_leaves_the_user_to_the_image() {
    let group: SecurityContext = parse(json!({"runAsGroup": 3000}));
    let careful: SecurityContext = parse(json!({"runAsGroup": 3000, "runAsNonRoot": true}));
    for (image_user, user) in
        [("1000", "1000:3000"), ("1000:1000", "1000:3000"), ("web", "web:3000"), ("", "0:3000")]
    {
        assert_eq!(security(None, Some(&group), image_user).unwrap().user, user);
    }
    assert_eq!(security(None, Some(&careful), "1000:1000").unwrap().user, "1000:3000");
    let error = security(None, Some(&careful), "").unwrap_err();
    assert!(error.contains("image will run as root"), "{error}");
    let pod = Pod::default();
    let own = json!({"name": "c", "securityContext": {"runAsGroup": 3000}});
    assert!(leaves_user_to_image(&pod, &parse(own)), "the image has to be looked at");
    assert!(!leaves_user_to_image(&pod, &parse(json!({"name": "c"}))));
}

/// Of a pod whose container mounts all of its volumes, and does not say that it only reads.
fn binds_of(volumes: &serde_json::Value, path: &str, place: &Path) -> Result<Vec<Bind>, String> {
    let volumes = volumes.as_array().unwrap();
    let names: Vec<&str> = volumes.iter().map(|one| one["name"].as_str().unwrap()).collect();
    let mount = |name: &&str| json!({"name": name, "mountPath": "/m", "subPath": path});
    let mounts: Vec<serde_json::Value> = names.iter().map(mount).collect();
    let pod: Pod = parse(json!({"spec": {"volumes": volumes, "containers": [
        {"name": "c", "volumeMounts": mounts}]}}));
    let place = |name: &&str| ((*name).to_owned(), MountSource::Path(place.to_owned()));
    let places = names.iter().map(place).collect();
    binds(&pod, &pod.spec.as_ref().unwrap().containers[0], &places, &BTreeMap::new())
}

#[test]
fn a_sub_path_stays_inside() {
    let (folder, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let volumes = json!([{"name": "v", "emptyDir": {}}]);
    let of = |path: &str| binds_of(&volumes, path, folder.path());
    assert!(of("a/b").unwrap()[0].source.path().is_dir());
    assert!(of("../x").is_err());
    std::os::unix::fs::symlink(other.path(), folder.path().join("out")).unwrap();
    let error = of("out/new").unwrap_err();
    assert!(error.contains("subPath \"out/new\"") && error.contains("inside"), "{error}");
    assert_eq!(other.path().read_dir().unwrap().count(), 0, "nothing is made outside");
}

#[test]
fn what_the_node_writes_itself_no_container_writes() {
    let volumes = json!([
        {"name": "1", "configMap": {"name": "a"}}, {"name": "2", "secret": {"secretName": "a"}},
        {"name": "3", "projected": {"sources": []}}, {"name": "4", "downwardAPI": {"items": []}},
        {"name": "5", "persistentVolumeClaim": {"claimName": "a", "readOnly": true}},
        {"name": "6", "persistentVolumeClaim": {"claimName": "a"}}, {"name": "7", "emptyDir": {}},
    ]);
    let binds = binds_of(&volumes, "", Path::new("/v")).unwrap();
    let read_only: Vec<bool> = binds.iter().map(|bind| bind.read_only).collect();
    assert_eq!(read_only, [true, true, true, true, true, false, false]);
}

#[test]
fn a_runtime_class_needs_exactly_one_handler() {
    let of = |class: Option<&str>, selector: serde_json::Value| {
        let spec = json!({"containers": [], "runtimeClassName": class, "nodeSelector": selector});
        handler(&parse(json!({"spec": spec})))
    };
    let one = json!({"runtime.quorate.dev/runsc": "true"});
    let two = json!({"runtime.quorate.dev/runsc": "true", "runtime.quorate.dev/runc": "true"});
    assert_eq!(of(None, one.clone()), Ok(None));
    assert_eq!(of(Some("gvisor"), one), Ok(Some("runsc".to_owned())));
    assert!(of(Some("gvisor"), two).is_err());
    assert!(of(Some("gvisor"), json!({})).is_err());
}
