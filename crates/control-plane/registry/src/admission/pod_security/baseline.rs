//! Checks of the baseline Pod Security Standard.

use std::collections::BTreeSet;

use quorate_objects::pod_extensions::{DEVICES_PREFIX, KEEP_IMAGE_VOLUMES};
use serde_json::Value;

use super::standard::{
    PodView, Standard, Violation, items, named, plural, quoted, record, text, uses,
};

pub(super) const KEPT_VOLUMES: &str = "kept image volumes";
const APP_ARMOR_ANNOTATION: &str = "container.apparmor.security.beta.kubernetes.io/";

const DEFAULT_CAPABILITIES: [&str; 13] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];

/// Safe sysctls, each with the Kubernetes minor version that first allows it.
const SAFE_SYSCTLS: [(&str, u32); 12] = [
    ("kernel.shm_rmid_forced", 0),
    ("net.ipv4.ip_local_port_range", 0),
    ("net.ipv4.ip_unprivileged_port_start", 0),
    ("net.ipv4.ping_group_range", 0),
    ("net.ipv4.tcp_syncookies", 0),
    ("net.ipv4.ip_local_reserved_ports", 27),
    ("net.ipv4.tcp_fin_timeout", 29),
    ("net.ipv4.tcp_keepalive_intvl", 29),
    ("net.ipv4.tcp_keepalive_probes", 29),
    ("net.ipv4.tcp_keepalive_time", 29),
    ("net.ipv4.tcp_rmem", 32),
    ("net.ipv4.tcp_wmem", 32),
];

/// The type of a seccomp or AppArmor profile, if it is set to anything but `RuntimeDefault` or
/// `Localhost`.
fn unconfined_type(profile: &Value) -> Option<&str> {
    let kind = text(&profile["type"]);
    (profile.is_object() && !matches!(kind, "RuntimeDefault" | "Localhost")).then_some(kind)
}

pub(super) fn app_armor(pod: &PodView<'_>) -> Option<Violation> {
    let mut types = BTreeSet::new();
    let fields =
        pod.setters(|context| record(&mut types, unconfined_type(&context["appArmorProfile"])));
    let mut annotations = BTreeSet::new();
    for (key, value) in pod.annotations.as_object().into_iter().flatten() {
        let value = text(value);
        let confined = matches!(value, "" | "runtime/default") || value.starts_with("localhost/");
        if key.starts_with(APP_ARMOR_ANNOTATION) && !confined {
            annotations.insert(format!("{key}=\"{value}\""));
        }
    }
    let mut setters: Vec<String> = fields.into_iter().collect();
    if !annotations.is_empty() {
        setters.push(plural("annotation", annotations.len()));
    }
    let values: Vec<String> = types.into_iter().map(str::to_owned).chain(annotations).collect();
    let reason = match values.len() {
        0 => return None,
        1 => "forbidden AppArmor profile",
        _ => "forbidden AppArmor profiles",
    };
    let (setters, values) = (setters.join(" and "), quoted(values));
    let detail = format!("{setters} must not set AppArmor profile type to {values}");
    Some(Violation { reason, detail })
}

/// Describes the containers that add capabilities other than `allowed`.
pub(super) fn added_capabilities(pod: &PodView<'_>, allowed: &[&str]) -> Option<String> {
    let mut found = BTreeSet::new();
    let names = pod.containers(|container| {
        let added = items(&container["securityContext"]["capabilities"]["add"]).iter().map(text);
        record(&mut found, added.filter(|name| !allowed.contains(name)))
    });
    let who = named("container", &names)?;
    Some(format!("{who} must not include {} in securityContext.capabilities.add", quoted(found)))
}

pub(super) fn capabilities(pod: &PodView<'_>) -> Option<Violation> {
    let detail = added_capabilities(pod, &DEFAULT_CAPABILITIES)?;
    Some(Violation { reason: "non-default capabilities", detail })
}

/// Quorate's own check. It includes the values, so that changing one is a new violation.
pub(super) fn devices(pod: &PodView<'_>) -> Option<Violation> {
    let annotations = pod.annotations.as_object().into_iter().flatten();
    let found: Vec<String> = annotations
        .filter(|(key, _)| key.starts_with(DEVICES_PREFIX))
        .map(|(key, value)| format!("{key}={}", text(value)))
        .collect();
    (!found.is_empty()).then(|| Violation { reason: "host devices", detail: found.join(", ") })
}

/// Quorate's own check: such a volume stays on its node for good, outside any quota.
pub(super) fn kept_volumes(pod: &PodView<'_>) -> Option<Violation> {
    let violation =
        || Violation { reason: KEPT_VOLUMES, detail: format!("{KEEP_IMAGE_VOLUMES}=true") };
    (pod.annotations[KEEP_IMAGE_VOLUMES] == "true").then(violation)
}

pub(super) fn host_namespaces(pod: &PodView<'_>) -> Option<Violation> {
    let shared: Vec<String> = ["hostNetwork", "hostPID", "hostIPC"]
        .into_iter()
        .filter(|field| pod.spec[*field] == true)
        .map(|field| format!("{field}=true"))
        .collect();
    (!shared.is_empty()).then(|| Violation { reason: "host namespaces", detail: shared.join(", ") })
}

pub(super) fn host_path_volumes(pod: &PodView<'_>) -> Option<Violation> {
    let volumes = items(&pod.spec["volumes"]).iter().filter(|one| !one["hostPath"].is_null());
    let names: Vec<&str> = volumes.map(|volume| text(&volume["name"])).collect();
    Some(Violation { reason: "hostPath volumes", detail: named("volume", &names)? })
}

pub(super) fn host_ports(pod: &PodView<'_>) -> Option<Violation> {
    let mut found = BTreeSet::new();
    let names = pod.containers(|container| {
        let ports = items(&container["ports"]).iter().filter_map(|port| port["hostPort"].as_i64());
        record(&mut found, ports.filter(|port| *port != 0).map(|port| port.to_string()))
    });
    let (who, what) = (named("container", &names)?, plural("hostPort", found.len()));
    let ports = found.into_iter().collect::<Vec<String>>().join(", ");
    let detail = format!("{who} {} {what} {ports}", uses(names.len()));
    Some(Violation { reason: "hostPort", detail })
}

pub(super) fn probe_hosts(pod: &PodView<'_>) -> Option<Violation> {
    let mut found = BTreeSet::new();
    let mut names = pod.containers(|container| {
        let handlers = [
            &container["livenessProbe"],
            &container["readinessProbe"],
            &container["startupProbe"],
            &container["lifecycle"]["postStart"],
            &container["lifecycle"]["preStop"],
        ];
        let actions = handlers.into_iter().flat_map(|one| [&one["httpGet"], &one["tcpSocket"]]);
        record(&mut found, actions.map(|one| text(&one["host"])).filter(|host| !host.is_empty()))
    });
    // Kubernetes sorts the names in this check only.
    names.sort_unstable();
    let reason = "probe or lifecycle host";
    let (who, what) = (named("container", &names)?, plural(reason, found.len()));
    let detail = format!("{who} {} {what} {}", uses(names.len()), quoted(found));
    Some(Violation { reason, detail })
}

pub(super) fn privileged(pod: &PodView<'_>) -> Option<Violation> {
    let names = pod.containers(|container| container["securityContext"]["privileged"] == true);
    let who = named("container", &names)?;
    let detail = format!("{who} must not set securityContext.privileged=true");
    Some(Violation { reason: "privileged", detail })
}

pub(super) fn proc_mount(pod: &PodView<'_>) -> Option<Violation> {
    let mut found = BTreeSet::new();
    let names = pod.containers(|container| {
        let mount = container["securityContext"]["procMount"].as_str();
        record(&mut found, mount.filter(|mount| *mount != "Default"))
    });
    let who = named("container", &names)?;
    let detail = format!("{who} must not set securityContext.procMount to {}", quoted(found));
    Some(Violation { reason: "procMount", detail })
}

pub(super) fn se_linux(pod: &PodView<'_>, standard: Standard) -> Option<Violation> {
    let (mut types, mut user, mut role) = (BTreeSet::new(), false, false);
    let who = pod.setters(|context| {
        let options = &context["seLinuxOptions"];
        let kind = text(&options["type"]);
        let allowed = matches!(kind, "" | "container_t" | "container_init_t" | "container_kvm_t")
            || (kind == "container_engine_t" && standard.since(31));
        let has_user = !text(&options["user"]).is_empty();
        let has_role = !text(&options["role"]).is_empty();
        user |= has_user;
        role |= has_role;
        record(&mut types, (!allowed).then_some(kind)) || has_user || has_role
    })?;
    let problems = [
        (!types.is_empty()).then(|| format!("{} {}", plural("type", types.len()), quoted(&types))),
        user.then(|| "user may not be set".to_owned()),
        role.then(|| "role may not be set".to_owned()),
    ];
    let problems = problems.into_iter().flatten().collect::<Vec<String>>().join("; ");
    let detail = format!("{who} set forbidden securityContext.seLinuxOptions: {problems}");
    Some(Violation { reason: "seLinuxOptions", detail })
}

/// Versions before v1.19 checked annotations instead. Agents read only the field, so it is checked
/// in every version.
pub(super) fn seccomp(pod: &PodView<'_>) -> Option<Violation> {
    let mut types = BTreeSet::new();
    let who =
        pod.setters(|context| record(&mut types, unconfined_type(&context["seccompProfile"])))?;
    let types = quoted(types);
    let detail = format!("{who} must not set securityContext.seccompProfile.type to {types}");
    Some(Violation { reason: "seccompProfile", detail })
}

pub(super) fn sysctls(pod: &PodView<'_>, standard: Standard) -> Option<Violation> {
    let is_safe = |name: &str| {
        SAFE_SYSCTLS.into_iter().any(|(safe, minor)| safe == name && standard.since(minor))
    };
    let all = items(&pod.spec["securityContext"]["sysctls"]).iter();
    let names: Vec<&str> =
        all.map(|one| text(&one["name"])).filter(|name| !is_safe(name)).collect();
    (!names.is_empty()).then(|| Violation { reason: "forbidden sysctls", detail: names.join(", ") })
}

pub(super) fn host_process(pod: &PodView<'_>) -> Option<Violation> {
    let who = pod.setters(|context| context["windowsOptions"]["hostProcess"] == true)?;
    let detail = format!("{who} must not set securityContext.windowsOptions.hostProcess=true");
    Some(Violation { reason: "hostProcess", detail })
}
