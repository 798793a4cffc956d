//! Rules for pod and container security contexts.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{
    AppArmorProfile, PodSpec, SeccompProfile, SecurityContext, Sysctl,
};

use super::path::{Path, indexed};
use super::volumes::descending_path;
use crate::error::Errors;

const PROFILE_TYPES: [&str; 3] = ["Localhost", "RuntimeDefault", "Unconfined"];
const IPC_SYSCTLS: [&str; 4] = ["kernel.shm", "kernel.msg", "kernel.sem", "fs.mqueue."];

pub(super) fn check_pod(spec: &PodSpec, path: Path<'_>, errors: &mut Errors) {
    if spec.share_process_namespace == Some(true) && spec.host_pid == Some(true) {
        let text = "ShareProcessNamespace and HostPID cannot both be enabled";
        errors.invalid(path.field("shareProcessNamespace"), true, text);
    }
    for (field, set) in
        [("hostNetwork", spec.host_network), ("hostPID", spec.host_pid), ("hostIPC", spec.host_ipc)]
    {
        if set == Some(true) && spec.host_users == Some(false) {
            path.field(field).forbid("when `hostUsers` is false", errors);
        }
    }
    let Some(context) = &spec.security_context else { return };
    let path = path.field("securityContext");
    path.field("fsGroup").at_least(context.fs_group, 0, errors);
    path.field("runAsUser").at_least(context.run_as_user, 0, errors);
    path.field("runAsGroup").at_least(context.run_as_group, 0, errors);
    for (index, group) in indexed(&context.supplemental_groups) {
        path.item("supplementalGroups", index).at_least(Some(*group), 0, errors);
    }
    for (field, value, supported) in [
        ("fsGroupChangePolicy", &context.fs_group_change_policy, ["Always", "OnRootMismatch"]),
        ("supplementalGroupsPolicy", &context.supplemental_groups_policy, ["Merge", "Strict"]),
        ("seLinuxChangePolicy", &context.se_linux_change_policy, ["MountOption", "Recursive"]),
    ] {
        errors.one_of(path.field(field), value.as_deref(), &supported);
    }
    let mut seen = BTreeSet::new();
    for (index, sysctl) in indexed(&context.sysctls) {
        let item = path.item("sysctls", index);
        check_sysctl(sysctl, spec, item.field("name"), errors);
        if !seen.insert(&sysctl.name) {
            errors.duplicate(item.field("name"), &sysctl.name);
        }
    }
    check_profiles(&context.seccomp_profile, &context.app_armor_profile, path, errors);
}

fn check_sysctl(sysctl: &Sysctl, spec: &PodSpec, path: Path<'_>, errors: &mut Errors) {
    let name = sysctl.name.as_str();
    let edge = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let segment = |text: &str| {
        text.starts_with(edge)
            && text.ends_with(edge)
            && text.chars().all(|c| edge(c) || c == '-' || c == '_')
    };
    let dotted = name.replace('/', ".");
    if name.is_empty() {
        errors.required(path, "");
    } else if name.len() > 253 || !dotted.split('.').all(segment) {
        let text = "must have at most 253 characters and match regex \
                    ^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$";
        errors.invalid(path, name, text);
    } else if spec.host_network == Some(true) && dotted.starts_with("net.") {
        errors.invalid(path, name, "may not be specified when 'hostNetwork' is true");
    } else if spec.host_ipc == Some(true)
        && IPC_SYSCTLS.iter().any(|prefix| dotted.starts_with(*prefix))
    {
        errors.invalid(path, name, "may not be specified when 'hostIPC' is true");
    }
}

pub(super) fn check_container(
    context: &SecurityContext,
    spec: &PodSpec,
    path: Path<'_>,
    errors: &mut Errors,
) {
    path.field("runAsUser").at_least(context.run_as_user, 0, errors);
    path.field("runAsGroup").at_least(context.run_as_group, 0, errors);
    let proc_mount = context.proc_mount.as_deref();
    errors.one_of(path.field("procMount"), proc_mount, &["Default", "Unmasked"]);
    if proc_mount == Some("Unmasked") && spec.host_users != Some(false) {
        let text = "`hostUsers` must be false to use `Unmasked`";
        errors.invalid(path.field("procMount"), proc_mount, text);
    }
    if context.allow_privilege_escalation == Some(false) {
        if context.privileged == Some(true) {
            let text = "cannot set `allowPrivilegeEscalation` to false and `privileged` to true";
            errors.invalid(path, "", text);
        }
        let mut added = context.capabilities.iter().flat_map(|all| all.add.iter().flatten());
        if added.any(|capability| capability == "CAP_SYS_ADMIN") {
            let text = "cannot set `allowPrivilegeEscalation` to false and `capabilities.Add` CAP_SYS_ADMIN";
            errors.invalid(path, "", text);
        }
    }
    check_profiles(&context.seccomp_profile, &context.app_armor_profile, path, errors);
}

fn check_profiles(
    seccomp: &Option<SeccompProfile>,
    app_armor: &Option<AppArmorProfile>,
    path: Path<'_>,
    errors: &mut Errors,
) {
    if let Some(profile) = seccomp {
        let (path, local) = (path.field("seccompProfile"), &profile.localhost_profile);
        check_profile("seccomp", &profile.type_, local.as_deref(), path, errors);
        path.field("localhostProfile").optional(local, descending_path, errors);
    }
    if let Some(profile) = app_armor {
        let (path, local) = (path.field("appArmorProfile"), profile.localhost_profile.as_deref());
        check_profile(
            "AppArmor",
            &profile.type_,
            local.filter(|name| !name.is_empty()),
            path,
            errors,
        );
        if local.is_some_and(|name| name.trim() != name) {
            errors.invalid(
                path.field("localhostProfile"),
                local,
                "must not be padded with whitespace",
            );
        }
    }
}

fn check_profile(
    module: &str,
    type_: &str,
    local: Option<&str>,
    path: Path<'_>,
    errors: &mut Errors,
) {
    if type_.is_empty() {
        errors.required(
            path.field("type"),
            &format!("type is required when a {module} profile is set"),
        );
    } else {
        errors.one_of(path.field("type"), Some(type_), &PROFILE_TYPES);
    }
    let path = path.field("localhostProfile");
    match (type_ == "Localhost", local) {
        (true, None) => {
            errors.required(path, &format!("must be set when {module} type is Localhost"))
        }
        (false, Some(name)) => {
            errors.invalid(path, name, format!("can only be set when {module} type is Localhost"));
        }
        _ => {}
    }
}
