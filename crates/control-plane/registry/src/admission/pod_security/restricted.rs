//! Checks that the restricted Pod Security Standard adds to the baseline.

use std::collections::BTreeSet;

use super::baseline;
use super::standard::{PodView, Violation, items, named, plural, quoted, record, text, uses};

/// The allowed fields of a volume: its name, and these sources.
const VOLUME_FIELDS: [&str; 10] = [
    "name",
    "configMap",
    "csi",
    "downwardAPI",
    "emptyDir",
    "ephemeral",
    "image",
    "persistentVolumeClaim",
    "projected",
    "secret",
];

pub(super) fn privilege_escalation(pod: &PodView<'_>) -> Option<Violation> {
    let names = pod.containers(|container| {
        container["securityContext"]["allowPrivilegeEscalation"].as_bool() != Some(false)
    });
    let who = named("container", &names)?;
    let detail = format!("{who} must set securityContext.allowPrivilegeEscalation=false");
    Some(Violation { reason: "allowPrivilegeEscalation != false", detail })
}

pub(super) fn capabilities(pod: &PodView<'_>) -> Option<Violation> {
    let names = pod.containers(|container| {
        let dropped = items(&container["securityContext"]["capabilities"]["drop"]);
        !dropped.iter().any(|name| text(name) == "ALL")
    });
    let kept = named("container", &names)
        .map(|who| format!("{who} must set securityContext.capabilities.drop=[\"ALL\"]"));
    let added = baseline::added_capabilities(pod, &["NET_BIND_SERVICE"]);
    let problems: Vec<String> = kept.into_iter().chain(added).collect();
    let reason = "unrestricted capabilities";
    (!problems.is_empty()).then(|| Violation { reason, detail: problems.join("; ") })
}

pub(super) fn volumes(pod: &PodView<'_>) -> Option<Violation> {
    let (mut names, mut types) = (Vec::new(), BTreeSet::new());
    for volume in items(&pod.spec["volumes"]) {
        let fields = volume.as_object().into_iter().flatten();
        let set = fields.filter(|(_, value)| !value.is_null()).map(|(key, _)| key.as_str());
        if record(&mut types, set.filter(|key| !VOLUME_FIELDS.contains(key))) {
            names.push(text(&volume["name"]));
        }
    }
    let (who, what) = (named("volume", &names)?, plural("restricted volume type", types.len()));
    let detail = format!("{who} {} {what} {}", uses(names.len()), quoted(types));
    Some(Violation { reason: "restricted volume types", detail })
}

/// The containers in which this security context field is neither set nor inherited from the pod.
fn unset(pod: &PodView<'_>, field: &str) -> Option<String> {
    let inherited = !pod.spec["securityContext"][field].is_null();
    let names = pod.containers(|one| !inherited && one["securityContext"][field].is_null());
    named("container", &names)
}

pub(super) fn run_as_non_root(pod: &PodView<'_>) -> Option<Violation> {
    let detail = match pod.setters(|context| context["runAsNonRoot"].as_bool() == Some(false)) {
        Some(who) => format!("{who} must not set securityContext.runAsNonRoot=false"),
        None => {
            let who = unset(pod, "runAsNonRoot")?;
            format!("pod or {who} must set securityContext.runAsNonRoot=true")
        }
    };
    Some(Violation { reason: "runAsNonRoot != true", detail })
}

pub(super) fn run_as_user(pod: &PodView<'_>) -> Option<Violation> {
    let who = pod.setters(|context| context["runAsUser"].as_i64() == Some(0))?;
    Some(Violation { reason: "runAsUser=0", detail: format!("{who} must not set runAsUser=0") })
}

pub(super) fn seccomp(pod: &PodView<'_>) -> Option<Violation> {
    baseline::seccomp(pod).or_else(|| {
        let who = unset(pod, "seccompProfile")?;
        let detail = format!(
            "pod or {who} must set securityContext.seccompProfile.type to \"RuntimeDefault\" or \
             \"Localhost\""
        );
        Some(Violation { reason: "seccompProfile", detail })
    })
}
