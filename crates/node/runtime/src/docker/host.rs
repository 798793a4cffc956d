//! Detects what the engine and its machine support.

use std::net::IpAddr;
use std::path::PathBuf;

use bollard::models::{SystemInfo, SystemInfoCgroupDriverEnum};
use tokio::net::UnixStream;

use super::containerd;
use crate::HostInfo;

/// A version of the Engine API: major and minor.
pub type ApiVersion = (usize, usize);

/// `RLIMIT_NOFILE` for containers. This was Docker's default before Docker 29, whose containers
/// inherit a soft limit of 1024, too low for many servers.
const OPEN_FILES: i64 = 1 << 20;
const CAP_SYS_RESOURCE: u32 = 24;
/// The oldest API and kernel versions that support recursively read-only mounts.
const RECURSIVE_READ_ONLY_API: ApiVersion = (1, 44);
const RECURSIVE_READ_ONLY_KERNEL: (u32, u32) = (5, 12);
/// From this API version on, per-interface sysctls are accepted only as endpoint options.
const ENDPOINT_SYSCTLS_API: ApiVersion = (1, 48);

/// The properties of an engine that affect how containers are created.
#[derive(Debug, Clone, Default)]
pub struct Host {
    /// The properties that the rest of the agent needs.
    pub info: HostInfo,
    /// Whether the engine is privileged to raise rlimits and lower OOM scores. If it is not, a
    /// container that asks for either fails to start.
    pub raises_limits: bool,
    /// `RLIMIT_NOFILE` for containers; `None` keeps the engine's default.
    pub open_files: Option<i64>,
    /// Whether sysctls of the pod's interface must be passed as network endpoint options.
    pub endpoint_sysctls: bool,
}

impl Host {
    pub async fn detect(address: &str, system: &SystemInfo, api: ApiVersion) -> Self {
        let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
        // Compare kernels, because the socket may be forwarded to a virtual machine.
        let kernel = read("/proc/sys/kernel/osrelease");
        let same_kernel = system.kernel_version.as_deref() == Some(kernel.trim());
        let pid = engine_pid(address).await.filter(|_| same_kernel);
        let raises_limits = pid.is_some_and(|pid| {
            let file = |name: &str| read(&format!("/proc/{pid}/{name}"));
            can_raise_limits(&file("status"), &file("uid_map"))
        });
        let most = read("/proc/sys/fs/nr_open").trim().parse().unwrap_or(OPEN_FILES);
        let mut info = describe(system, api, pid.is_some());
        if info.local
            && let Some(root) = containerd::image_root(system).await
        {
            info.log_dir = info.root_dir.replace(root);
        }
        Self {
            info,
            endpoint_sysctls: api >= ENDPOINT_SYSCTLS_API,
            raises_limits,
            open_files: raises_limits.then_some(OPEN_FILES.min(most)),
        }
    }

    /// The OOM score adjustment nearest to `wanted` that the engine can set.
    #[must_use]
    pub fn oom_score_adj(&self, wanted: i64) -> i64 {
        if self.raises_limits { wanted } else { wanted.max(0) }
    }
}

/// The PID whose privileges the engine has; `None` if the engine is on another machine or outside
/// the agent's PID namespace. A TCP connection does not identify its peer, so PID 1 is assumed on
/// loopback.
async fn engine_pid(address: &str) -> Option<i32> {
    if let Some(rest) = address.strip_prefix("tcp://").or(address.strip_prefix("http://")) {
        let name = rest.rsplit_once(':').map_or(rest, |(name, _)| name).trim_matches(['[', ']']);
        let loopback = name == "localhost" || name.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        return loopback.then_some(1);
    }
    let socket = UnixStream::connect(address.trim_start_matches("unix://")).await.ok()?;
    socket.peer_cred().ok()?.pid().filter(|pid| *pid > 0)
}

/// Whether a process has `CAP_SYS_RESOURCE` in the initial user namespace, given its files in /proc.
fn can_raise_limits(status: &str, uid_map: &str) -> bool {
    let effective = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    let effective = effective.and_then(|hex| u64::from_str_radix(hex.trim(), 16).ok());
    // A kernel without user namespaces has no map.
    let initial = uid_map.is_empty() || uid_map.split_whitespace().eq(["0", "0", "4294967295"]);
    initial && effective.is_some_and(|set| set & (1 << CAP_SYS_RESOURCE) != 0)
}

fn describe(system: &SystemInfo, api: ApiVersion, local: bool) -> HostInfo {
    let has = |wanted: &str| {
        let options = system.security_options.iter().flatten();
        options.flat_map(|option| option.split(',')).any(|part| part == wanted)
    };
    let kernel = system.kernel_version.as_deref().unwrap_or_default();
    let mut numbers = kernel.split(['.', '-']).map(|number| number.parse::<u32>().unwrap_or(0));
    let kernel = (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0));
    let controllers = [
        ("memory", system.memory_limit),
        ("cpu", system.cpu_cfs_quota),
        ("pids", system.pids_limit),
    ];
    let missing = controllers.into_iter().filter(|(_, supported)| *supported == Some(false));
    HostInfo {
        local,
        missing_controllers: missing.map(|(name, _)| name).collect(),
        log_dir: None,
        copies_layers: matches!(system.driver.as_deref(), Some("vfs" | "native")),
        systemd_cgroups: system.cgroup_driver == Some(SystemInfoCgroupDriverEnum::SYSTEMD),
        root_dir: system.docker_root_dir.as_deref().map(PathBuf::from),
        apparmor: has("name=apparmor"),
        cdi: system.cdi_spec_dirs.as_ref().is_some_and(|directories| !directories.is_empty()),
        selinux: has("name=selinux"),
        recursive_read_only: api >= RECURSIVE_READ_ONLY_API && kernel >= RECURSIVE_READ_ONLY_KERNEL,
    }
}

#[cfg(test)]
#[path = "host_test.rs"]
mod tests;
