use serde_json::{Value, json};
use tokio::sync::watch;

use super::*;

fn pod(spec: &Value) -> Arc<Pod> {
    let mut value = json!({"metadata": {"name": "p", "namespace": "d", "uid": "u"},
        "spec": {"containers": [{"name": "a"}, {"name": "b", "volumeMounts": [
            {"name": "own", "mountPath": "/var/run/secrets/kubernetes.io/serviceaccount/"}]}],
        "initContainers": [{"name": "i"}]}});
    value["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
    Arc::new(serde_json::from_value(value).unwrap())
}

#[test]
fn mounts_token_unless_overridden_or_disabled() {
    let completed = complete(&pod(&json!({})));
    let spec = completed.spec.as_ref().unwrap();
    let mounts = |c: &k8s_openapi::api::core::v1::Container| {
        let mounts = c.volume_mounts.iter().flatten();
        mounts.map(|mount| mount.name.clone()).collect::<Vec<_>>()
    };
    assert_eq!(mounts(&spec.containers[0]), [AGENT_VOLUME]);
    assert_eq!(mounts(&spec.containers[1]), ["own"]);
    assert_eq!(mounts(&spec.init_containers.as_ref().unwrap()[0]), [AGENT_VOLUME]);
    assert_eq!(wanted(&completed).count(), 1);
    let declined = pod(&json!({"automountServiceAccountToken": false}));
    assert!(!has_token_volume(&complete(&declined)));
    assert!(Arc::ptr_eq(&complete(&completed), &completed), "once is enough");
}

#[tokio::test]
async fn reuses_written_token_without_master() {
    let folder = tempfile::tempdir().unwrap();
    let (_sender, channel) = watch::channel(None);
    let tokens = TokenCache::new(channel);
    let pod = complete(&pod(&json!({})));
    let file = (AGENT_VOLUME.to_owned(), "token".to_owned());
    let error =
        token_files(&tokens, folder.path(), &pod).await[&file].clone().unwrap_err().to_string();
    assert!(error.contains("no master"), "{error}");
    let place = paths::pod_dir(folder.path(), "u").join("volumes").join(AGENT_VOLUME);
    fs::create_dir_all(&place).unwrap();
    fs::write(place.join("token"), "t1").unwrap();
    assert_eq!(token_files(&tokens, folder.path(), &pod).await[&file].as_ref().unwrap(), "t1");
    // A symlink to a file outside the volume is not followed.
    fs::write(folder.path().join("secret"), "s").unwrap();
    fs::remove_file(place.join("token")).unwrap();
    std::os::unix::fs::symlink(folder.path().join("secret"), place.join("token")).unwrap();
    assert!(token_files(&tokens, folder.path(), &pod).await[&file].is_err());
}

#[tokio::test(start_paused = true)]
async fn only_automatic_token_is_optional_after_reboot() {
    let folder = tempfile::tempdir().unwrap();
    let (_sender, channel) = watch::channel(None);
    let tokens = TokenCache::new(channel);
    let own =
        json!({"name": "own", "projected": {"sources": [{"serviceAccountToken": {"path": "t"}}]}});
    let pod = complete(&pod(&json!({"volumes": [own]})));
    fs::create_dir_all(paths::start_marker(folder.path(), "u")).unwrap();
    let files = token_files(&tokens, folder.path(), &pod).await;
    assert_eq!(files.len(), 1, "{files:?}");
    assert!(files[&("own".to_owned(), "t".to_owned())].is_err());
}

#[tokio::test(start_paused = true)]
async fn stored_volume_is_used_and_optional_after_reboot() {
    let name = "kube-api-access-abcde";
    let mut spec = json!({
        "volumes": [{"name": name, "projected": &*PROJECTION}], "initContainers": [],
        "containers": [{"name": "a", "volumeMounts": [{"name": name, "mountPath": MOUNT_PATH}]}]});
    let stored = pod(&spec);
    assert!(has_token_volume(&stored) && Arc::ptr_eq(&complete(&stored), &stored));
    let folder = tempfile::tempdir().unwrap();
    let (_sender, channel) = watch::channel(None);
    fs::create_dir_all(paths::start_marker(folder.path(), "u")).unwrap();
    assert!(token_files(&TokenCache::new(channel), folder.path(), &stored).await.is_empty());

    spec["ephemeralContainers"] = json!([{"name": "debug"}]);
    let completed = serde_json::to_value(&*complete(&pod(&spec))).unwrap();
    assert_eq!(completed["spec"]["containers"], spec["containers"]);
    let mount = &completed["spec"]["ephemeralContainers"][0]["volumeMounts"][0];
    assert_eq!(mount["name"], AGENT_VOLUME);
}

#[test]
fn token_is_private_to_common_user_or_fs_group() {
    let user = json!({"runAsUser": 7});
    let other = json!([{"name": "i", "securityContext": {"runAsUser": 8}}]);
    for (spec, expected) in [
        (json!({}), (0o644, None)),
        (json!({"securityContext": user}), (0o600, Some(7))),
        (json!({"securityContext": {"fsGroup": 9}}), (0o600, None)),
        (json!({"securityContext": user, "initContainers": other}), (0o644, None)),
        (json!({"initContainers": other}), (0o644, None)),
    ] {
        assert_eq!(token_access(&pod(&spec), "own", 0o644, true), expected, "{spec}");
    }
    let pod = pod(&json!({"securityContext": user}));
    assert_eq!(token_access(&pod, "own", 0o644, false), (0o644, None));
    assert_eq!(token_access(&pod, AGENT_VOLUME, 0o644, true), (0o644, None));
}

#[test]
fn world_readable_token_stays_so() {
    let sources = json!([{"serviceAccountToken": {"path": "token"}}]);
    let pod = pod(&json!({"volumes": [{"name": "own", "projected": {"sources": sources}}]}));
    let root = tempfile::tempdir().unwrap();
    let place = paths::on_disk(root.path(), "u", "own");
    for (mode, user) in [(0o644, None), (0o600, Some(7))] {
        let token = |mode, user| Files::from([("token".to_owned(), (vec![1], mode, user))]);
        crate::pods::volumes::write_files(&place, &token(mode, None), None, None).unwrap();
        let mut files = token(0o600, Some(7));
        keep_access(root.path(), &pod, "own", &mut files);
        assert_eq!(files, token(mode, user));
    }
}
