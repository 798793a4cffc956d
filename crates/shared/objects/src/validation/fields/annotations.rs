//! Well-known annotations that have an effect in Kubernetes or its common add-ons, but not here.

use serde_json::Value;

use crate::domain::own_keys::{self, Form, Keys, is_listed};
use crate::domain::{fencing, rollback, volume_backup};
use crate::kind::Kind;

/// Annotations that are stored with a warning.
#[derive(Debug)]
pub struct IgnoredAnnotations {
    /// The kind that they are set on. `Pod` includes pod templates.
    pub kind: &'static str,
    /// Their names, separated by spaces. One that ends with `*` is a prefix.
    pub names: &'static str,
    /// The limitation or the remedy.
    pub note: &'static str,
    /// Whether an object with this value gets the warning.
    applies: fn(&Value, &str) -> bool,
}

/// All of them, as `docs/reference/fields.md` lists them.
pub static IGNORED_ANNOTATIONS: &[IgnoredAnnotations] = &[
    ignored(
        "Namespace",
        "scheduler.alpha.kubernetes.io/node-selector \
         scheduler.alpha.kubernetes.io/defaultTolerations \
         scheduler.alpha.kubernetes.io/tolerationsWhitelist",
        "it does not restrict the namespace's pods; use a ValidatingAdmissionPolicy",
    ),
    ignored(
        "PersistentVolumeClaim",
        "volume.beta.kubernetes.io/storage-class",
        "set spec.storageClassName",
    ),
    ignored(
        "Pod",
        "kubernetes.io/ingress-bandwidth kubernetes.io/egress-bandwidth",
        "bandwidth is not limited",
    ),
    ignored(
        "Pod",
        "seccomp.security.alpha.kubernetes.io/pod container.seccomp.security.alpha.kubernetes.io/*",
        "set securityContext.seccompProfile",
    ),
    ignored("Pod", "k8s.v1.cni.cncf.io/networks", "a pod has one network"),
    ignored(
        "Service",
        "service.alpha.kubernetes.io/tolerate-unready-endpoints",
        "set spec.publishNotReadyAddresses",
    ),
    IgnoredAnnotations {
        kind: "Service",
        names: "service.kubernetes.io/topology-mode service.kubernetes.io/topology-aware-hints",
        note: "endpoints are chosen regardless of zone; to keep traffic on a node, set \
               spec.internalTrafficPolicy to Local",
        applies: |_, mode| !mode.eq_ignore_ascii_case("disabled"),
    },
    IgnoredAnnotations {
        kind: "Service",
        names: "service.beta.kubernetes.io/aws-load-balancer-* \
                service.beta.kubernetes.io/azure-load-balancer-* \
                networking.gke.io/load-balancer-type cloud.google.com/load-balancer-type \
                metallb.io/* metallb.universe.tf/*",
        note: "the built-in load balancer does not read it; use spec.loadBalancerSourceRanges and \
               spec.loadBalancerIP, or name its controller in spec.loadBalancerClass",
        applies: |service, _| service["spec"]["loadBalancerClass"].is_null(),
    },
];

const OWN_PREFIX: &str = "quorate.dev/";

const fn ignored(
    kind: &'static str,
    names: &'static str,
    note: &'static str,
) -> IgnoredAnnotations {
    IgnoredAnnotations { kind, names, note, applies: |_, _| true }
}

/// Whether the table has entries for the metadata of this kind.
pub(super) fn has_entries(kind: &Kind) -> bool {
    kind.group.is_empty() && IGNORED_ANNOTATIONS.iter().any(|entry| entry.kind == kind.kind)
}

/// The warnings for an object or a pod template, which is at `prefix` in the request.
pub(super) fn warnings<'a>(
    kind: &'a str,
    object: &'a Value,
    prefix: &'a str,
) -> impl Iterator<Item = String> + 'a {
    let annotations = object["metadata"]["annotations"].as_object().into_iter().flatten();
    annotations.filter_map(move |(name, value)| {
        let note = if name == rollback::ANNOTATION && matches!(kind, "DaemonSet" | "StatefulSet") {
            "only Deployments are rolled back automatically".to_owned()
        } else if name == fencing::ANNOTATION && kind != "Pod" {
            "set it on the pod template".to_owned()
        } else if let Some(why) = backup_note(kind, name, value) {
            why
        } else if name.starts_with(OWN_PREFIX) {
            own_note(kind, name, value)?
        } else {
            let entry = IGNORED_ANNOTATIONS.iter().find(|entry| {
                entry.kind == kind
                    && is_listed(name, entry.names)
                    && (entry.applies)(object, value.as_str().unwrap_or_default())
            })?;
            entry.note.to_owned()
        };
        Some(format!("{prefix}metadata.annotations[{name}] is ignored: {note}"))
    })
}

/// Why a backup schedule or retention has no effect.
fn backup_note(kind: &str, name: &str, value: &Value) -> Option<String> {
    let is_policy = [volume_backup::SCHEDULE, volume_backup::KEEP].contains(&name);
    if is_policy && !matches!(kind, "Namespace" | "PersistentVolumeClaim") {
        return Some("set it on a PVC or a Namespace".to_owned());
    }
    let why = volume_backup::annotation_error(name, value.as_str()?)?;
    Some(format!("{why}; no backups are made"))
}

/// Why one of our annotations has no effect: it is misspelt, on the wrong object, or not a boolean.
fn own_note(kind: &str, name: &str, value: &Value) -> Option<String> {
    if !matches!(kind, "Deployment" | "Pod" | "Service") {
        return None;
    }
    let applies = |row: &&Keys| row.field() == Some("annotations") && is_listed(kind, row.kinds);
    let rows = own_keys::TABLE.iter().filter(applies);
    if let Some(row) = rows.clone().find(|row| is_listed(name, row.names)) {
        let is_wrong = row.form == Form::Flag && value != "true" && value != "false";
        return is_wrong.then(|| "its value must be \"true\" or \"false\"".to_owned());
    }
    let names = rows.flat_map(|row| row.names.split(' '));
    let known: Vec<&str> = names.filter_map(|name| name.strip_prefix(OWN_PREFIX)).collect();
    Some(format!("the {OWN_PREFIX} annotations of a {kind} are: {}", known.join(" ")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::warnings;
    use crate::kinds;

    #[test]
    fn a_misspelt_own_annotation_is_reported_with_the_known_ones() {
        let service = |name: &str| json!({"metadata": {"annotations": {name: "db"}}, "spec": {}});
        assert!(warnings(&kinds::SERVICE, &service("quorate.dev/dns-aliases")).is_empty());
        let found = warnings(&kinds::SERVICE, &service("quorate.dev/dns-alias"));
        assert!(found[0].contains("dns-alias] is ignored") && found[0].contains("dns-aliases"));
        let found = warnings(&kinds::SERVICE, &service("quorate.dev/all-ports"));
        assert!(found[0].ends_with(r#"must be "true" or "false""#), "{found:?}");
    }

    #[test]
    fn rollback_annotation_works_only_on_deployments() {
        let with = |value: &str| json!({"metadata": {"annotations": {"quorate.dev/rollback-on-failure": value}}});
        assert!(warnings(&kinds::DEPLOYMENT, &with("true")).is_empty());
        assert!(warnings(&kinds::DEPLOYMENT, &with("yes"))[0].contains("must be"));
        assert!(warnings(&kinds::DAEMON_SET, &with("true"))[0].contains("only Deployments"));
    }

    #[test]
    fn fencing_belongs_on_the_pod_template() {
        let fenced = json!({"metadata": {"annotations": {"quorate.dev/fencing": "true"}}});
        assert!(warnings(&kinds::STATEFUL_SET, &fenced)[0].contains("on the pod template"));
        assert!(warnings(&kinds::STATEFUL_SET, &json!({"spec": {"template": fenced}})).is_empty());
    }

    #[test]
    fn ignored_annotations_are_reported_with_their_path() {
        let metadata = |name: &str| json!({"annotations": {name: "1"}});
        let template = json!({"metadata": metadata("kubernetes.io/egress-bandwidth")});
        let found = warnings(&kinds::DEPLOYMENT, &json!({"spec": {"template": template}}));
        assert!(found[0].starts_with("spec.template.metadata.annotations[kubernetes.io/egress-"));

        let namespace =
            json!({"metadata": metadata("scheduler.alpha.kubernetes.io/node-selector")});
        assert_eq!(warnings(&kinds::NAMESPACE, &namespace).len(), 1);

        let internal = metadata("service.beta.kubernetes.io/aws-load-balancer-internal");
        let mut service = json!({"metadata": internal, "spec": {}});
        assert_eq!(warnings(&kinds::SERVICE, &service).len(), 1);
        service["spec"]["loadBalancerClass"] = json!("service.k8s.aws/nlb");
        assert!(warnings(&kinds::SERVICE, &service).is_empty());
    }
}
