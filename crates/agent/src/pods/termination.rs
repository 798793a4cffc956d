//! Container termination messages: read from the file at `terminationMessagePath`, or from the tail
//! of the log with `FallbackToLogsOnError`.

use std::fs;
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use futures::StreamExt as _;
use k8s_openapi::api::core::v1::Container;
use quorate_runtime::{ContainerInfo, LogQuery};

use super::context::Context;
use super::volumes::paths::pod_dir;

/// Kubernetes' default path in the container.
pub const PATH: &str = "/dev/termination-log";
/// Kubernetes' limits for the message file and for the log fallback.
const MAX_FILE_BYTES: u64 = 4096;
const MAX_LOG_BYTES: usize = 2048;
const MAX_LOG_LINES: u64 = 80;

fn file(data_dir: &Path, uid: &str, container: &str, attempt: u32) -> PathBuf {
    pod_dir(data_dir, uid).join("containers").join(container).join(attempt.to_string())
}

/// Creates the message file for a new container, and deletes the file from two attempts ago, which
/// the status no longer shows.
///
/// # Errors
/// If the disk write fails.
pub fn prepare(data_dir: &Path, uid: &str, container: &str, attempt: u32) -> io::Result<PathBuf> {
    if let Some(old) = attempt.checked_sub(2) {
        let _ = fs::remove_file(file(data_dir, uid, container, old));
    }
    let path = file(data_dir, uid, container, attempt);
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder)?;
    }
    fs::write(&path, [])?;
    // The container may run as any user.
    fs::set_permissions(&path, fs::Permissions::from_mode(0o666))?;
    Ok(path)
}

/// Reads an exited container's termination message; empty if it left none.
pub async fn message(context: &Context, container: &Container, record: &ContainerInfo) -> String {
    let Some(folder) = &context.data_dir else { return String::new() };
    let path = file(folder, &record.pod.uid, &record.container, record.attempt);
    let said = quorate_host::spawn_blocking(move || read(&path)).await.unwrap_or_default();
    let fallback = container.termination_message_policy.as_deref() == Some("FallbackToLogsOnError");
    if !said.is_empty() || !fallback || record.exit_code == 0 {
        return said;
    }
    log_tail(context, &record.id, MAX_LOG_BYTES).await
}

/// The end of a container's log; empty if that cannot be read.
pub async fn log_tail(context: &Context, id: &str, max_bytes: usize) -> String {
    let query = LogQuery { tail: Some(MAX_LOG_LINES), ..LogQuery::default() };
    let Ok(mut log) = context.runtime.logs(id, &query).await else { return String::new() };
    let mut all = Vec::new();
    while let Some(Ok(piece)) = log.next().await {
        all.extend_from_slice(&piece);
    }
    let end = &all[all.len().saturating_sub(max_bytes)..];
    String::from_utf8_lossy(end).into_owned()
}

fn read(path: &Path) -> String {
    let mut bytes = Vec::new();
    let read =
        fs::File::open(path).and_then(|file| file.take(MAX_FILE_BYTES).read_to_end(&mut bytes));
    read.map(|_| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn caps_message_size_and_removes_old_files() {
        let folder = tempfile::tempdir().unwrap();
        let first = prepare(folder.path(), "u", "c", 0).unwrap();
        assert_eq!(read(&first), "");
        fs::write(&first, vec![b'x'; 10_000]).unwrap();
        assert_eq!(read(&first).len(), 4096);
        prepare(folder.path(), "u", "c", 1).unwrap();
        assert!(first.exists(), "it is still shown as the last state");
        prepare(folder.path(), "u", "c", 2).unwrap();
        assert!(!first.exists());
    }
}
