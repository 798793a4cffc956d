//! Detection of Docker from the snap, which cannot run a node's pods.

/// Why it is refused.
pub const PROBLEM: &str =
    "Docker is installed as a snap, which cannot see /var/lib/quorate and has no docker.service";
/// What to do instead.
pub const REMEDY: &str = "save the containers and volumes that you need, run `snap remove docker`, \
    and install the package docker.io or docker-ce";

/// Whether the daemon with this `DockerRootDir` and `OperatingSystem` is the snap. Its directory can
/// be changed, but it always takes its base snap for the operating system.
#[must_use]
pub fn is_snap(root_dir: &str, operating_system: &str) -> bool {
    root_dir.starts_with("/var/snap/docker/") || operating_system.starts_with("Ubuntu Core")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_snap_is_recognized_also_with_another_directory() {
        assert!(is_snap("/var/snap/docker/common/var-lib-docker", ""));
        assert!(is_snap("/mnt/docker", "Ubuntu Core 24"));
        assert!(!is_snap("/var/lib/docker", "Ubuntu 24.04.4 LTS"));
    }
}
