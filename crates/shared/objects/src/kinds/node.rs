//! Node kind: defaults, validation and table columns.

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;

use crate::domain::node;
use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::validation::{names, ratchet};

kind!(Node {
    singular: "node",
    short_names: &["no"],
    has_status: true,
    // Nodes describe the machines.
    on_restore: Keep,
    selectable: &["spec.unschedulable"],
    columns: ["NAME", "STATUS", "ROLES", "AGE", "VERSION"],
    wide: ["INTERNAL-IP", "EXTERNAL-IP", "OS-IMAGE", "KERNEL-VERSION", "CONTAINER-RUNTIME"],
});

impl Typed for Node {
    /// `podCIDR` is the first of `podCIDRs`, and wins when they disagree.
    fn set_defaults(&mut self) {
        let spec = self.spec.get_or_insert_default();
        let first = spec.pod_cidrs.iter().flatten().next().cloned();
        if names::non_empty(&spec.pod_cidr).is_none() {
            spec.pod_cidr = first;
        } else if spec.pod_cidr != first {
            spec.pod_cidrs = Some(spec.pod_cidr.iter().cloned().collect());
        }
    }

    fn validate(&self, errors: &mut Errors) {
        let taints = self.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
        for (index, taint) in taints.enumerate() {
            let path = format!("spec.taints[{index}]");
            errors.check(format!("{path}.key"), Some(&taint.key), names::label_key);
            errors.one_of(
                format!("{path}.effect"),
                Some(&taint.effect),
                &["NoSchedule", "PreferNoSchedule", "NoExecute"],
            );
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut Errors) {
        let new = self.spec.clone().unwrap_or_default();
        let Some(old) = &old.spec else { return };
        for (path, new, old) in [
            ("spec.podCIDR", &new.pod_cidr, &old.pod_cidr),
            ("spec.providerID", &new.provider_id, &old.provider_id),
        ] {
            // Set once.
            if names::non_empty(old).is_some() {
                errors.immutable(path, new, old);
            }
        }
        if old
            .pod_cidrs
            .iter()
            .flatten()
            .next()
            .is_some_and(|first| Some(first) == old.pod_cidr.as_ref())
        {
            errors.immutable("spec.podCIDRs", &new.pod_cidrs, &old.pod_cidrs);
        }
    }

    fn validate_limits(&self, old: Option<&Self>, errors: &mut Errors) {
        ratchet::validate(self, old, validate_ratcheted, errors);
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        let info = self.status.as_ref().and_then(|status| status.node_info.clone());
        let info = info.unwrap_or_default();
        let address = |kind| node::address(self, kind).unwrap_or("<none>").to_owned();
        let unknown = |text: String| if text.is_empty() { "<unknown>".into() } else { text };
        vec![
            shown_status(self),
            roles(self),
            info.kubelet_version,
            address("InternalIP"),
            address("ExternalIP"),
            unknown(info.os_image),
            unknown(info.kernel_version),
            unknown(info.container_runtime_version),
        ]
    }
}

/// Rules that stored nodes may violate.
fn validate_ratcheted(node: &Node, errors: &mut Errors) {
    let Some(spec) = &node.spec else { return };
    let mut seen = BTreeSet::new();
    for (index, taint) in spec.taints.iter().flatten().enumerate() {
        let path = format!("spec.taints[{index}]");
        errors.check(format!("{path}.value"), taint.value.as_deref(), names::label_value);
        if !seen.insert((&taint.key, &taint.effect)) {
            errors.duplicate(path, format!("{}:{}", taint.key, taint.effect));
        }
    }
    let cidrs = spec.pod_cidrs.as_deref().unwrap_or(spec.pod_cidr.as_slice());
    let mut families = BTreeSet::new();
    for (index, cidr) in cidrs.iter().enumerate() {
        let path = format!("spec.podCIDRs[{index}]");
        errors.check(&path, Some(cidr), names::cidr);
        if !families.insert(cidr.contains(':')) {
            errors.invalid(path, cidr, "may specify no more than one CIDR for each IP family");
        }
    }
}

fn shown_status(node: &Node) -> String {
    let mut shown =
        match node::condition(node, node::READY).map(|condition| condition.status.as_str()) {
            Some("True") => "Ready".to_owned(),
            Some(_) => "NotReady".to_owned(),
            None => "Unknown".to_owned(),
        };
    if node.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true) {
        shown.push_str(",SchedulingDisabled");
    }
    shown
}

fn roles(node: &Node) -> String {
    const PREFIX: &str = "node-role.kubernetes.io/";
    let labels = node.metadata.labels.iter().flatten();
    let roles: Vec<&str> = labels.filter_map(|(key, _)| key.strip_prefix(PREFIX)).collect();
    if roles.is_empty() { "<none>".into() } else { roles.join(",") }
}
