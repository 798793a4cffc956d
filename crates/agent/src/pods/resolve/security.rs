//! A container's user, groups, capabilities and confinement.

use k8s_openapi::api::core::v1::{Container, Pod, PodSecurityContext, SecurityContext};
use quorate_runtime::Security;

use super::error::ResolveError;

/// Prefix of the pod annotations that override the `USER` of a container's image. The suffix is the
/// container's name.
const USER_ANNOTATION_PREFIX: &str = "user.quorate.dev/";

/// The `user[:group]` from the pod's annotation, which overrides the image's user. It grants no
/// more than choosing another image would: the security context overrides it, and `runAsNonRoot`
/// checks it.
pub(super) fn annotated_user<'a>(pod: &'a Pod, container: &Container) -> Option<&'a str> {
    let key = format!("{USER_ANNOTATION_PREFIX}{}", container.name);
    pod.metadata.annotations.as_ref()?.get(&key).map(String::as_str).filter(|user| !user.is_empty())
}

/// Whether the image's user is needed: `runAsUser` is unset, and `runAsNonRoot` or `runAsGroup` is
/// set.
#[must_use]
pub fn leaves_user_to_image(pod: &Pod, container: &Container) -> bool {
    let pod = pod.spec.as_ref().and_then(|spec| spec.security_context.as_ref());
    let identity = RunAs::of(pod, container.security_context.as_ref());
    identity.user.is_none() && (identity.non_root || identity.group.is_some())
}

/// User and group of a container. Its security context overrides the pod's.
struct RunAs {
    user: Option<i64>,
    group: Option<i64>,
    non_root: bool,
}

impl RunAs {
    fn of(pod: Option<&PodSecurityContext>, container: Option<&SecurityContext>) -> Self {
        let non_root = container.and_then(|c| c.run_as_non_root);
        Self {
            user: container.and_then(|c| c.run_as_user).or(pod.and_then(|p| p.run_as_user)),
            group: container.and_then(|c| c.run_as_group).or(pod.and_then(|p| p.run_as_group)),
            non_root: non_root.or(pod.and_then(|p| p.run_as_non_root)) == Some(true),
        }
    }

    /// The user in Docker's format, "uid" or "uid:gid". An empty string means the image's user.
    ///
    /// # Errors
    /// If `runAsNonRoot` is set and the user is, or may be, root.
    fn resolve(&self, image_user: &str) -> Result<String, ResolveError> {
        match (self.user, self.non_root) {
            (Some(0), true) => return Err(ResolveError::RootUser),
            (None, true) => check_non_root(image_user)?,
            _ => {}
        }
        // With only `runAsGroup`, keep the image's user and replace its group.
        let image_user = image_user.split(':').next().filter(|user| !user.is_empty());
        Ok(match (self.user, self.group) {
            (Some(user), Some(group)) => format!("{user}:{group}"),
            (Some(user), None) => user.to_string(),
            (None, Some(group)) => format!("{}:{group}", image_user.unwrap_or("0")),
            (None, None) => String::new(),
        })
    }
}

/// Checks that the image's user is verifiably not root.
///
/// # Errors
/// If the user is root, or is non-numeric and so may be root. The message is Kubernetes', plus a
/// remedy.
fn check_non_root(user: &str) -> Result<(), ResolveError> {
    let name = user.split(':').next().unwrap_or_default();
    match name.parse::<u32>() {
        Ok(number) if number > 0 => Ok(()),
        Err(_) if !name.is_empty() && name != "root" => {
            Err(ResolveError::NonNumericUser { name: name.to_owned() })
        }
        _ => Err(ResolveError::RootImage),
    }
}

/// Resolves the security settings except AppArmor and SELinux, which depend on the node.
pub(super) fn security(
    pod: Option<&PodSecurityContext>,
    container: Option<&SecurityContext>,
    image_user: &str,
) -> Result<Security, ResolveError> {
    let user = RunAs::of(pod, container).resolve(image_user)?;
    let groups = pod.into_iter().flat_map(|p| {
        p.supplemental_groups.iter().flatten().copied().chain(p.fs_group).map(|g| g.to_string())
    });
    let capabilities = container.and_then(|c| c.capabilities.clone()).unwrap_or_default();
    let seccomp = container.and_then(|c| c.seccomp_profile.as_ref());
    let seccomp = seccomp.or(pod.and_then(|p| p.seccomp_profile.as_ref()));
    if seccomp.is_some_and(|profile| profile.type_ == "Localhost") {
        return Err(ResolveError::LocalhostSeccomp);
    }
    Ok(Security {
        unconfined: seccomp.is_some_and(|profile| profile.type_ == "Unconfined"),
        user,
        groups: groups.collect(),
        privileged: container.and_then(|c| c.privileged) == Some(true),
        read_only: container.and_then(|c| c.read_only_root_filesystem) == Some(true),
        no_new_privileges: container.and_then(|c| c.allow_privilege_escalation) == Some(false),
        cap_add: capabilities.add.unwrap_or_default(),
        cap_drop: capabilities.drop.unwrap_or_default(),
        ..Security::default()
    })
}

#[cfg(test)]
#[path = "security_test.rs"]
mod tests;
