//! Checks for isolation and device settings that a node may not support, and resolves a container's
//! AppArmor profile and SELinux label.

use k8s_openapi::api::core::v1::{AppArmorProfile, Container, Pod, PodSecurityContext, PodSpec};
use quorate_runtime::HostInfo;

use super::error::ResolveError;

const APPARMOR_ANNOTATION_PREFIX: &str = "container.apparmor.security.beta.kubernetes.io/";
/// SELinux types that disable confinement, and so can be satisfied by a node without SELinux.
const UNCONFINED_SELINUX_TYPES: [&str; 2] = ["type:spc_t", "type:unconfined_t"];

/// The AppArmor confinement that a container asks for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AppArmor<'a> {
    Unconfined,
    RuntimeDefault,
    Localhost(&'a str),
}

impl<'a> AppArmor<'a> {
    /// Order of precedence: the container's field, its annotation, then the pod's field.
    fn of(pod: &'a Pod, container: &'a Container) -> Option<Self> {
        let own = container.security_context.as_ref().and_then(|c| c.app_armor_profile.as_ref());
        let of_pod = pod_context(pod).and_then(|context| context.app_armor_profile.as_ref());
        own.map(Self::of_field)
            .or_else(|| Self::of_annotation(pod, &container.name))
            .or_else(|| of_pod.map(Self::of_field))
    }

    fn of_field(profile: &'a AppArmorProfile) -> Self {
        match (profile.type_.as_str(), profile.localhost_profile.as_deref()) {
            ("Unconfined", _) => Self::Unconfined,
            ("Localhost", Some(name)) => Self::Localhost(name),
            _ => Self::RuntimeDefault,
        }
    }

    fn of_annotation(pod: &'a Pod, container: &str) -> Option<Self> {
        let annotations = pod.metadata.annotations.as_ref()?;
        match annotations.get(&format!("{APPARMOR_ANNOTATION_PREFIX}{container}"))?.as_str() {
            "" => None,
            "unconfined" => Some(Self::Unconfined),
            other => {
                Some(other.strip_prefix("localhost/").map_or(Self::RuntimeDefault, Self::Localhost))
            }
        }
    }
}

fn pod_context(pod: &Pod) -> Option<&PodSecurityContext> {
    pod.spec.as_ref()?.security_context.as_ref()
}

/// The name of the container's AppArmor profile; `None` for the engine's default.
pub(super) fn apparmor_profile(pod: &Pod, container: &Container) -> Option<String> {
    match AppArmor::of(pod, container)? {
        AppArmor::Unconfined => Some("unconfined".to_owned()),
        AppArmor::RuntimeDefault => None,
        AppArmor::Localhost(name) => Some(name.to_owned()),
    }
}

/// The parts of the container's SELinux label. The container's options replace the pod's entirely.
pub(super) fn selinux_label(pod: &Pod, container: &Container) -> Vec<String> {
    let own = container.security_context.as_ref().and_then(|c| c.se_linux_options.as_ref());
    let Some(options) = own.or_else(|| pod_context(pod)?.se_linux_options.as_ref()) else {
        return Vec::new();
    };
    let parts = [
        ("user", &options.user),
        ("role", &options.role),
        ("type", &options.type_),
        ("level", &options.level),
    ];
    let part = |(name, value): (&str, &Option<String>)| {
        value.as_deref().filter(|value| !value.is_empty()).map(|value| format!("{name}:{value}"))
    };
    parts.into_iter().filter_map(part).collect()
}

/// Whether the container's SELinux options confine it. A privileged container is never confined.
#[must_use]
pub fn needs_selinux(pod: &Pod, container: &Container) -> bool {
    let label = selinux_label(pod, container);
    let privileged = container.security_context.as_ref().and_then(|c| c.privileged) == Some(true);
    let unconfined = label.iter().any(|part| UNCONFINED_SELINUX_TYPES.contains(&part.as_str()));
    !(label.is_empty() || privileged || unconfined)
}

/// Fails with the message of the first row whose condition holds.
fn refuse(rows: &[(bool, &'static str)]) -> Result<(), &'static str> {
    rows.iter().find(|(holds, _)| *holds).map_or(Ok(()), |(_, message)| Err(*message))
}

/// Checks the pod-level settings that no node supports.
pub(super) fn check_pod(spec: &PodSpec) -> Result<(), &'static str> {
    let context = spec.security_context.as_ref();
    refuse(&[
        (
            spec.host_users == Some(false),
            "spec.hostUsers: user namespaces are not supported; remove the field",
        ),
        (
            spec.os.as_ref().is_some_and(|os| os.name == "windows"),
            "spec.os.name: this node runs only Linux pods",
        ),
        (
            context.and_then(|c| c.supplemental_groups_policy.as_deref()) == Some("Strict"),
            "spec.securityContext.supplementalGroupsPolicy: Strict is not supported; use Merge",
        ),
        (
            spec.resource_claims.as_ref().is_some_and(|claims| !claims.is_empty()),
            "spec.resourceClaims: dynamic resource allocation is not supported; remove the field",
        ),
    ])
}

/// Checks a container's settings, including those that it inherits from the pod.
pub(super) fn check_container(
    pod: &Pod,
    container: &Container,
    host: &HostInfo,
) -> Result<(), ResolveError> {
    let seccomp = container.security_context.as_ref().and_then(|c| c.seccomp_profile.as_ref());
    let seccomp = seccomp.or_else(|| pod_context(pod)?.seccomp_profile.as_ref());
    let apparmor = AppArmor::of(pod, container).is_some_and(|kind| kind != AppArmor::Unconfined);
    let mounts = || container.volume_mounts.iter().flatten();
    let recursive = mounts().any(|mount| mount.recursive_read_only.as_deref() == Some("Enabled"));
    refuse(&[
        (
            seccomp.is_some_and(|profile| profile.type_ == "Localhost"),
            "securityContext.seccompProfile: Localhost is not supported; use RuntimeDefault",
        ),
        (
            apparmor && !host.apparmor,
            "securityContext.appArmorProfile: AppArmor is not enabled on this node; select a node \
             that has it, or remove the field or the AppArmor annotation",
        ),
        (
            mounts().any(|mount| mount.bind_mount_options.as_ref().is_some_and(|o| !o.is_empty())),
            "volumeMounts.bindMountOptions is not supported; remove the field",
        ),
        (
            recursive && !host.recursive_read_only,
            "volumeMounts.recursiveReadOnly: Enabled needs Docker 25 and Linux 5.12 or later; \
             select such a node, or use IfPossible",
        ),
    ])
    .map_err(|message| ResolveError::UnsupportedContainer { name: container.name.clone(), message })
}

#[cfg(test)]
#[path = "isolation_test.rs"]
mod tests;
