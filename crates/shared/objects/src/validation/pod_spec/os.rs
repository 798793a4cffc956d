//! Rules for `spec.os` and for Windows options.

use k8s_openapi::api::core::v1::{
    Container, PodSpec, SecurityContext, WindowsSecurityContextOptions,
};

use super::containers;
use super::path::{Path, count};
use crate::error::Errors;
use crate::validation::names;

fn is(spec: &PodSpec, os: &str) -> bool {
    spec.os.as_ref().is_some_and(|given| given.name == os)
}

pub(super) fn check_pod(spec: &PodSpec, path: Path<'_>, errors: &mut Errors) {
    match spec.os.as_ref().map(|os| os.name.as_str()) {
        Some("") => errors.required(path.field("os.name"), ""),
        name => errors.one_of(path.field("os"), name, &["linux", "windows"]),
    }
    check_host_process(spec, path, errors);
    let linux_only = [
        ("hostUsers", spec.host_users.is_some()),
        ("hostPID", spec.host_pid == Some(true)),
        ("hostIPC", spec.host_ipc == Some(true)),
        ("shareProcessNamespace", spec.share_process_namespace.is_some()),
        ("resources", spec.resources.is_some()),
    ];
    forbid_on_windows(&linux_only, spec, path, errors);
    let Some(context) = &spec.security_context else { return };
    let path = path.field("securityContext");
    check_options(&context.windows_options, spec, path, errors);
    let linux_only = [
        ("appArmorProfile", context.app_armor_profile.is_some()),
        ("seLinuxOptions", context.se_linux_options.is_some()),
        ("seccompProfile", context.seccomp_profile.is_some()),
        ("fsGroup", context.fs_group.is_some()),
        ("fsGroupChangePolicy", context.fs_group_change_policy.is_some()),
        ("sysctls", count(&context.sysctls) > 0),
        ("runAsUser", context.run_as_user.is_some()),
        ("runAsGroup", context.run_as_group.is_some()),
        ("supplementalGroups", context.supplemental_groups.is_some()),
        ("supplementalGroupsPolicy", context.supplemental_groups_policy.is_some()),
        ("seLinuxChangePolicy", context.se_linux_change_policy.is_some()),
    ];
    forbid_on_windows(&linux_only, spec, path, errors);
}

pub(super) fn check_container(
    context: &SecurityContext,
    spec: &PodSpec,
    path: Path<'_>,
    errors: &mut Errors,
) {
    check_options(&context.windows_options, spec, path, errors);
    let linux_only = [
        ("appArmorProfile", context.app_armor_profile.is_some()),
        ("seLinuxOptions", context.se_linux_options.is_some()),
        ("seccompProfile", context.seccomp_profile.is_some()),
        ("capabilities", context.capabilities.is_some()),
        ("readOnlyRootFilesystem", context.read_only_root_filesystem.is_some()),
        ("privileged", context.privileged.is_some()),
        ("allowPrivilegeEscalation", context.allow_privilege_escalation.is_some()),
        ("procMount", context.proc_mount.is_some()),
        ("runAsUser", context.run_as_user.is_some()),
        ("runAsGroup", context.run_as_group.is_some()),
    ];
    forbid_on_windows(&linux_only, spec, path, errors);
}

fn forbid_on_windows(fields: &[(&str, bool)], spec: &PodSpec, path: Path<'_>, errors: &mut Errors) {
    for (field, _) in fields.iter().filter(|(_, set)| *set && is(spec, "windows")) {
        path.field(field).forbid("cannot be set for a windows pod", errors);
    }
}

fn check_options(
    options: &Option<WindowsSecurityContextOptions>,
    spec: &PodSpec,
    path: Path<'_>,
    errors: &mut Errors,
) {
    let Some(options) = options else { return };
    let path = path.field("windowsOptions");
    if is(spec, "linux") {
        path.forbid("windows options cannot be set for a linux pod", errors);
    }
    if let Some(name) = &options.gmsa_credential_spec_name {
        path.field("gmsaCredentialSpecName").check(name, names::dns1123_subdomain, errors);
    }
    for (field, value) in [
        ("gmsaCredentialSpec", &options.gmsa_credential_spec),
        ("runAsUserName", &options.run_as_user_name),
    ] {
        if value.as_deref() == Some("") {
            errors.invalid(path.field(field), "", "must not be empty; omit the field instead");
        }
    }
}

fn check_host_process(spec: &PodSpec, path: Path<'_>, errors: &mut Errors) {
    let context = spec.security_context.as_ref();
    let pod = context.and_then(|context| context.windows_options.as_ref()?.host_process);
    let effective = |container: &Container| {
        let context = container.security_context.as_ref();
        let own = context.and_then(|context| context.windows_options.as_ref()?.host_process);
        own.or(pod) == Some(true)
    };
    let any = containers::all(spec).any(effective);
    if containers::all(spec).any(|container| effective(container) != pod.unwrap_or(any)) {
        errors.invalid(path, "", "hostProcess must be the same for the pod and all its containers");
    }
    if any && spec.host_network != Some(true) {
        let text = "must be true if the pod has hostProcess containers";
        errors.invalid(path.field("hostNetwork"), false, text);
    }
}
