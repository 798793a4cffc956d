//! Locates the images of an engine that uses the containerd image store. Docker's API does not
//! report that directory.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use bollard::models::SystemInfo;
use tokio::net::UnixStream;

/// Docker uses the containerd at this socket if there is one, and otherwise starts its own.
const DEFAULT_SOCKET: &str = "/run/containerd/containerd.sock";
const DEFAULT_CONFIG: &str = "/etc/containerd/config.toml";
const DEFAULT_ROOT: &str = "/var/lib/containerd";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// containerd's root directory; `None` with the classic image store, or if it cannot be found.
pub async fn image_root(system: &SystemInfo) -> Option<PathBuf> {
    if !uses_containerd_store(system) {
        return None;
    }
    let address = system.containerd.as_ref().and_then(|containerd| containerd.address.as_deref());
    let connect = UnixStream::connect(address.unwrap_or(DEFAULT_SOCKET));
    let socket = tokio::time::timeout(CONNECT_TIMEOUT, connect).await.ok()?.ok()?;
    let pid = socket.peer_cred().ok()?.pid()?;
    let command = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let root = configured_root(&command, |path| fs::read_to_string(path).unwrap_or_default());
    root.is_dir().then_some(root)
}

fn uses_containerd_store(system: &SystemInfo) -> bool {
    let mut status = system.driver_status.iter().flatten().flatten();
    status.any(|word| word.starts_with("io.containerd.snapshotter"))
}

/// The root directory set by containerd's NUL-separated command line, either directly or through
/// its configuration file.
fn configured_root(command: &str, read: impl Fn(&str) -> String) -> PathBuf {
    let flag = |name: &str| {
        let mut words = command.split(['\0', '=']);
        words.find(|word| word.starts_with('-') && word.trim_start_matches('-') == name)?;
        words.next().map(str::to_owned)
    };
    let from_file = || {
        let file = flag("config").or_else(|| flag("c"));
        let config = read(file.as_deref().unwrap_or(DEFAULT_CONFIG));
        // Read only top-level keys, because TOML tables have `root` keys of their own.
        let mut lines = config.lines().map(str::trim).take_while(|line| !line.starts_with('['));
        let value = lines.find_map(|line| line.strip_prefix("root")?.trim().strip_prefix('='))?;
        value.split(['"', '\'']).nth(1).filter(|root| !root.is_empty()).map(str::to_owned)
    };
    PathBuf::from(flag("root").or_else(from_file).unwrap_or_else(|| DEFAULT_ROOT.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn root_comes_from_flag_config_or_default() {
        let read = |path: &str| match path {
            "/own.toml" => "version = 2\nroot = '/data' # images\n".to_owned(),
            _ => "#root = \"/old\"\n[plugins.x]\nroot = \"/plugin\"\n".to_owned(),
        };
        for (command, root) in [
            ("containerd\0", DEFAULT_ROOT),
            ("containerd\0--config\0/own.toml\0", "/data"),
            ("containerd\0-c\0/own.toml\0--root=/flag\0", "/flag"),
        ] {
            assert_eq!(configured_root(command, read), PathBuf::from(root));
        }
    }
}
