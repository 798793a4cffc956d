//! Tests of the standards, and of admission against an in-memory store.

use quorate_objects::kinds;
use serde_json::{Value, json};

use super::PodSecurityDefaults;
use super::labels::{Labels, Modes};
use super::standard::{Level, PodView, Standard};
use crate::testing::{Fixture, fixture, with_warnings};
use crate::{Code, RegistryError, WriteOptions};

/// A pod with these additional fields in its spec and in its container.
fn pod(mut spec: Value, mut container: Value) -> Value {
    container["name"] = json!("c");
    container["image"] = json!("i:1");
    spec["containers"] = json!([container]);
    json!({"apiVersion": "v1", "kind": "Pod", "spec": spec,
           "metadata": {"name": "p", "namespace": "default"}})
}

fn check(level: Level, minor: Option<u32>, pod: &Value) -> String {
    let violations = Standard { level, minor }.check(&PodView::new(pod));
    violations.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

#[test]
fn baseline_reports_each_violation() {
    let plain = pod(json!({}), json!({}));
    assert_eq!(check(Level::Baseline, None, &plain), "");
    let spec = json!({
        "hostPID": true, "volumes": [{"name": "v", "hostPath": {"path": "/"}}],
        "securityContext": {
            "sysctls": [{"name": "kernel.msgmax"}, {"name": "net.ipv4.tcp_rmem"}],
            "seLinuxOptions": {"user": "u"}, "windowsOptions": {"hostProcess": true},
        },
        "ephemeralContainers": [{"name": "e", "securityContext": {"privileged": true}}],
    });
    let container = json!({
        "ports": [{"hostPort": 80}], "livenessProbe": {"tcpSocket": {"host": "h"}},
        "securityContext": {
            "privileged": true, "procMount": "Unmasked", "seLinuxOptions": {"type": "spc_t"},
            "capabilities": {"add": ["CHOWN", "SYS_ADMIN"]},
            "appArmorProfile": {"type": "Unconfined"}, "seccompProfile": {"type": "Unconfined"},
        },
    });
    let wanted = [
        r#"forbidden AppArmor profile (container "c" must not set AppArmor profile type to "Unconfined")"#,
        r#"non-default capabilities (container "c" must not include "SYS_ADMIN" in securityContext.capabilities.add)"#,
        "host namespaces (hostPID=true)",
        r#"hostPath volumes (volume "v")"#,
        r#"hostPort (container "c" uses hostPort 80)"#,
        r#"probe or lifecycle host (container "c" uses probe or lifecycle host "h")"#,
        r#"privileged (containers "c", "e" must not set securityContext.privileged=true)"#,
        r#"procMount (container "c" must not set securityContext.procMount to "Unmasked")"#,
        r#"seLinuxOptions (pod and container "c" set forbidden securityContext.seLinuxOptions: type "spc_t"; user may not be set)"#,
        r#"seccompProfile (container "c" must not set securityContext.seccompProfile.type to "Unconfined")"#,
        "forbidden sysctls (kernel.msgmax)",
        "hostProcess (pod must not set securityContext.windowsOptions.hostProcess=true)",
    ];
    let pod = pod(spec, container);
    assert_eq!(check(Level::Baseline, None, &pod), wanted.join(", "));
    assert_eq!(check(Level::Privileged, None, &pod), "");
    let older = check(Level::Baseline, Some(31), &pod);
    assert!(older.contains("net.ipv4.tcp_rmem") && !older.contains("probe"), "{older}");
}

#[test]
fn restricted_requires_explicit_settings() {
    let spec = json!({"os": {"name": "windows"}, "volumes": [{"name": "v", "nfs": {}}]});
    let loose = pod(spec, json!({"securityContext": {"runAsUser": 0}}));
    let wanted = [
        r#"allowPrivilegeEscalation != false (container "c" must set securityContext.allowPrivilegeEscalation=false)"#,
        r#"unrestricted capabilities (container "c" must set securityContext.capabilities.drop=["ALL"])"#,
        r#"restricted volume types (volume "v" uses restricted volume type "nfs")"#,
        r#"runAsNonRoot != true (pod or container "c" must set securityContext.runAsNonRoot=true)"#,
        r#"runAsUser=0 (container "c" must not set runAsUser=0)"#,
        r#"seccompProfile (pod or container "c" must set securityContext.seccompProfile.type to "RuntimeDefault" or "Localhost")"#,
    ];
    assert_eq!(check(Level::Restricted, None, &loose), wanted.join(", "));
    assert_eq!(check(Level::Restricted, Some(7), &loose), wanted[2..4].join(", "));
    let context = json!({"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}});
    let own = json!({"allowPrivilegeEscalation": false,
                     "capabilities": {"drop": ["ALL"], "add": ["NET_BIND_SERVICE"]}});
    let tight = pod(json!({"securityContext": context}), json!({"securityContext": own}));
    assert_eq!(check(Level::Restricted, None, &tight), "");
}

#[test]
fn labels_and_kube_system_override_default_level() {
    let defaults: PodSecurityDefaults = "baseline".parse().unwrap();
    let enforced = |namespace: &str, label: Option<&str>| {
        let entry = |level: &str| ("pod-security.kubernetes.io/enforce".into(), level.to_owned());
        let labels: Labels = label.map(entry).into_iter().collect();
        Modes::of(&labels, &defaults, namespace).enforce.level
    };
    assert_eq!(enforced("a", None), Level::Baseline);
    assert_eq!(enforced("a", Some("privileged")), Level::Privileged);
    assert_eq!(enforced("a", Some("typo")), Level::Restricted);
    assert_eq!(enforced("kube-system", None), Level::Privileged);
    assert_eq!(enforced("kube-system", Some("baseline")), Level::Baseline);
    assert!("strict".parse::<PodSecurityDefaults>().is_err());
}

/// Sets the `enforce` label of `default`, and returns the warnings.
async fn enforce(fixture: &Fixture, level: &str) -> Result<Vec<String>, RegistryError> {
    fixture.sync().await;
    let mut namespace =
        fixture.registry.cache().get(&kinds::NAMESPACE, "", "default").unwrap().value();
    namespace["metadata"]["labels"]["pod-security.kubernetes.io/enforce"] = json!(level);
    let options = with_warnings();
    fixture.registry.update(namespace, &options).await?;
    fixture.sync().await;
    Ok(options.warnings.take())
}

#[tokio::test]
async fn enforce_label_rejects_pods_and_warns_on_templates() {
    let fixture = fixture().await;
    let registry = &fixture.registry;
    let options = with_warnings();
    let mut privileged = pod(json!({}), json!({"securityContext": {"privileged": true}}));
    let mut stored = registry.create(privileged.clone(), &options).await.unwrap().value();
    assert_eq!(enforce(&fixture, "strict").await.unwrap_err().code(), Code::Invalid);
    assert_eq!(enforce(&fixture, "baseline").await.unwrap()[1], "p: privileged");

    privileged["metadata"]["name"] = json!("q");
    let refused = registry.create(privileged.clone(), &options).await.unwrap_err().to_string();
    let wanted = r#"pods "q" is forbidden: violates PodSecurity "baseline:latest": privileged ("#;
    assert!(refused.contains(wanted), "{refused}");

    stored["metadata"]["labels"] = json!({"a": "b"});
    let mut stored = registry.update(stored, &options).await.unwrap().value();
    stored["spec"]["containers"][0]["image"] = json!("i:2");
    assert_eq!(registry.update(stored, &options).await.unwrap_err().code(), Code::Forbidden);

    let template = json!({"apiVersion": "v1", "kind": "PodTemplate",
        "metadata": privileged["metadata"], "template": {"spec": privileged["spec"]}});
    // Only clients' workloads are checked.
    let options = WriteOptions { user: Some(Default::default()), ..options };
    registry.create(template, &options).await.unwrap();
    let warnings = options.warnings.take().join("\n");
    assert!(warnings.contains(r#"would violate PodSecurity "baseline:latest""#), "{warnings}");
}

#[tokio::test]
async fn update_cannot_add_violation() {
    let fixture = fixture().await;
    let (registry, options) = (&fixture.registry, WriteOptions::default());
    let older = pod(json!({"hostPID": true}), json!({}));
    let mut stored = registry.create(older, &options).await.unwrap().value();
    enforce(&fixture, "baseline").await.unwrap();
    let key = "container.apparmor.security.beta.kubernetes.io/c";
    stored["metadata"]["annotations"] = json!({key: "unconfined"});
    let refused = registry.update(stored, &options).await.unwrap_err().to_string();
    assert!(refused.contains("AppArmor") && !refused.contains("hostPID"), "{refused}");
}

#[tokio::test]
async fn only_an_administrator_keeps_the_image_volumes_of_a_baseline_pod() {
    let fixture = fixture().await;
    enforce(&fixture, "baseline").await.unwrap();
    let in_group = |group: &str| {
        let user = serde_json::from_value(json!({"groups": [group]})).unwrap();
        WriteOptions { user: Some(std::sync::Arc::new(user)), ..WriteOptions::default() }
    };
    let (registry, editor) = (&fixture.registry, in_group("editors"));
    let mut new = pod(json!({}), json!({}));
    let mut stored = registry.create(new.clone(), &editor).await.unwrap().value();
    let annotations = json!({"quorate.dev/keep-image-volumes": "true"});
    stored["metadata"]["annotations"] = annotations.clone();
    new["metadata"] = json!({"name": "q", "namespace": "default", "annotations": annotations});
    let created = registry.create(new, &WriteOptions::default()).await;
    for refused in [created, registry.update(stored.clone(), &editor).await] {
        assert!(refused.unwrap_err().to_string().contains("keep-image-volumes"));
    }
    registry.update(stored, &in_group("system:masters")).await.unwrap();
}

#[tokio::test]
async fn baseline_forbids_devices() {
    let fixture = fixture().await;
    let (registry, options) = (&fixture.registry, WriteOptions::default());
    let annotations = json!({"devices.quorate.dev/c": r#"{"requests": [{"count": 1}]}"#});
    let mut new = pod(json!({"volumes": [{"name": "v", "hostPath": {"path": "/dev"}}]}), json!({}));
    let mut stored = registry.create(new.clone(), &options).await.unwrap().value();
    enforce(&fixture, "baseline").await.unwrap();
    stored["metadata"]["annotations"] = annotations.clone();
    let refused = registry.update(stored, &options).await.unwrap_err().to_string();
    assert!(refused.contains("devices.quorate.dev/c"), "{refused}");
    new["metadata"] = json!({"name": "q", "namespace": "default", "annotations": annotations});
    let refused = registry.create(new, &options).await.unwrap_err().to_string();
    assert!(refused.contains("host devices (devices.quorate.dev/c="), "{refused}");
}
