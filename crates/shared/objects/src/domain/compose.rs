//! Labels, annotations and rules of Compose projects that the CLI, masters and agents share.

use std::path::Path;

/// The label that names the project, on every object and pod.
pub const PROJECT_LABEL: &str = "compose.quorate.dev/project";

/// The label that names the service, on its objects and pods. Its value is also the name of the
/// workload.
pub const SERVICE_LABEL: &str = "compose.quorate.dev/service";

/// The annotation of a pod that holds its service's name as the Compose file spells it.
pub const SERVICE_NAME_ANNOTATION: &str = "compose.quorate.dev/service-name";

/// The annotation of a workload that lists the services it depends on, separated by commas. It is
/// not in the pod template, so a change replaces no pod.
pub const DEPENDS_ON_ANNOTATION: &str = "compose.quorate.dev/depends-on";

/// The annotation of a Job that holds a hash of its spec. A Job's pod template is immutable, so a
/// stored Job with another hash must be deleted and created again.
pub const SPEC_HASH_ANNOTATION: &str = "compose.quorate.dev/spec-hash";

/// The annotation of a Service that lists the host names that its project holds, also while the
/// Ingress is missing.
pub const HOSTS_ANNOTATION: &str = "compose.quorate.dev/hosts";

/// The annotation of a pod template that holds the ID of an image that its name does not pin.
pub const IMAGE_ID_ANNOTATION: &str = "compose.quorate.dev/image-id";

/// The label of the pods that inspect a project's images; its value is that of the project label.
pub const PROBE_LABEL: &str = "compose.quorate.dev/image-probe";

/// In a Release, `false` lets a workload with a volume go back after a failed deploy. It is absent
/// in the Releases of 0.4, which counts as `true`. The stored workload never has it.
pub const PAUSE_ANNOTATION: &str = "compose.quorate.dev/pause-on-failure";

/// The path of a copied bind mount in its volume. Mounting that hides the volume's own symlinks.
pub const COPY_SUB_PATH: &str = "content";

/// Every machine has its own version of these and of what is below them.
#[rustfmt::skip]
const MACHINE_TREES: [&str; 27] = [
    "/bin", "/boot", "/dev", "/lib", "/lib64", "/proc", "/run", "/sbin", "/sys",
    "/usr/bin", "/usr/lib", "/usr/sbin", "/usr/share/zoneinfo", "/usr/share/ca-certificates",
    "/var/run", "/var/lib/docker/containers", "/tmp/.X11-unix", "/etc/ssl/certs",
    "/etc/localtime", "/etc/timezone", "/etc/machine-id", "/etc/os-release",
    "/etc/hostname", "/etc/hosts", "/etc/resolv.conf", "/etc/passwd", "/etc/group",
];
/// The same, except that an application may keep its data below them.
#[rustfmt::skip]
const MACHINE_DIRECTORIES: [&str; 8] = [
    "/", "/etc", "/usr", "/var", "/var/lib", "/var/log", "/var/lib/docker", "/var/lib/docker/volumes",
];

/// Whether a host path can hold an application's data, unlike a socket or a part of the system.
#[must_use]
pub fn is_data_path(path: &Path) -> bool {
    let is_removable_disk = path.starts_with("/run/media");
    let in_tree = MACHINE_TREES.iter().any(|tree| path.starts_with(tree)) && !is_removable_disk;
    !in_tree && !is_socket_name(path) && !MACHINE_DIRECTORIES.iter().any(|d| path == Path::new(d))
}

/// Whether a path is named like a Unix socket.
#[must_use]
pub fn is_socket_name(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "sock")
}

/// Whether one path is the other or contains it.
#[must_use]
pub fn overlaps(a: &Path, b: &Path) -> bool {
    a.starts_with(b) || b.starts_with(a)
}
