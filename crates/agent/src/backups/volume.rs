//! The volume of a task, opened so that nothing in it can lead to the host's files.

use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use quorate_assignments::SharedLookup;
use quorate_assignments::lookup::Lookup as _;
use quorate_objects::volume_backup::task::{Action, Task};
use quorate_objects::{pod, storage};

use super::{BackupError, blocking};
use crate::pods::context::Context;
use crate::pods::volumes::{claims, confined};

const FILE_TIMEOUT: Duration = Duration::from_secs(60);
const SYNC_TIMEOUT: Duration = Duration::from_secs(1800);
const POD_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The owner and mode of a volume's root, which restic does not save.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RootMode {
    pub uid: u32,
    pub gid: u32,
    pub mode: u32,
}

pub(super) struct Volume {
    context: Arc<Context>,
    pod: Arc<Pod>,
    name: String,
    root: Arc<File>,
}

impl Volume {
    pub async fn open(
        context: &Arc<Context>,
        data_dir: &Path,
        task: &Task,
    ) -> Result<Self, BackupError> {
        let pod = context.objects.read().pod(&task.namespace, &task.pod);
        let pod =
            pod.filter(|pod| is_running(pod, &task.pod_uid)).ok_or(BackupError::PodStopped)?;
        let path = Box::pin(claims::directory(context, &pod, &task.claim));
        let path = tokio::time::timeout(FILE_TIMEOUT, path).await;
        let path = path.map_err(|_| BackupError::Timeout("mounting the volume".into()))?;
        let path = path.map_err(|error| BackupError::Other(error.to_string()))?;
        let (data_dir, uid) = (data_dir.to_owned(), task.pod_uid.clone());
        let writable = matches!(task.action, Action::Restore { .. });
        let open = move || confined::open(&data_dir, &uid, &path, writable);
        let root = blocking("mount the volume, which needs root", FILE_TIMEOUT, open).await?;
        let claim = SharedLookup(context.objects.clone()).claim(&task.namespace, &task.claim);
        let name = claim.as_deref().and_then(storage::volume_of).unwrap_or_default().to_owned();
        Ok(Self { context: Arc::clone(context), pod, name, root: Arc::new(root) })
    }

    /// The name of its PV.
    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn pod(&self) -> &Pod {
        &self.pod
    }

    pub fn root(&self) -> &File {
        &self.root
    }

    /// Runs `work` unless the pod stops first. Its volume may then be detached or deleted.
    pub async fn while_mounted<T>(
        &self,
        work: impl Future<Output = Result<T, BackupError>>,
    ) -> Result<T, BackupError> {
        let stopped = async {
            while self.is_mounted() {
                tokio::time::sleep(POD_CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            result = work => result,
            () = stopped => Err(BackupError::PodStopped),
        }
    }

    fn is_mounted(&self) -> bool {
        let meta = &self.pod.metadata;
        let [namespace, name, uid] =
            [&meta.namespace, &meta.name, &meta.uid].map(|one| one.as_deref().unwrap_or_default());
        let current = self.context.objects.read().pod(namespace, name);
        current.is_some_and(|pod| is_running(&pod, uid))
    }

    pub async fn metadata(&self) -> Result<Metadata, BackupError> {
        let root = Arc::clone(&self.root);
        blocking("read the volume", FILE_TIMEOUT, move || root.metadata()).await
    }

    /// Whether it contains nothing that a new file system would not.
    pub async fn is_empty(&self) -> Result<bool, BackupError> {
        let root = Arc::clone(&self.root);
        let read = move || {
            for entry in fs::read_dir(path_of(&root))? {
                if entry?.file_name() != "lost+found" {
                    return Ok(false);
                }
            }
            Ok(true)
        };
        blocking("read the volume", FILE_TIMEOUT, read).await
    }

    /// Moves the content of the subdirectory `restored` to the root, gives that its owner and mode,
    /// and makes everything durable.
    pub async fn complete(
        &self,
        restored: String,
        wanted: Option<RootMode>,
    ) -> Result<(), BackupError> {
        let root = Arc::clone(&self.root);
        let complete = move || {
            move_up(&path_of(&root), &restored)?;
            if let Some(RootMode { uid, gid, mode }) = wanted {
                fchown(&*root, Some(uid), Some(gid))?;
                root.set_permissions(Permissions::from_mode(mode))?;
            }
            nix::unistd::syncfs(&*root).map_err(io::Error::from)
        };
        blocking("move the restored files into place", SYNC_TIMEOUT, complete).await
    }
}

fn path_of(root: &File) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", root.as_raw_fd()))
}

fn move_up(root: &Path, subdirectory: &str) -> io::Result<()> {
    let from = root.join(subdirectory);
    let names = fs::read_dir(&from)?.map(|entry| entry.map(|entry| entry.file_name()));
    for name in names.collect::<io::Result<Vec<_>>>()? {
        fs::rename(from.join(&name), root.join(&name))?;
    }
    fs::remove_dir(from)
}

fn is_running(object: &Pod, uid: &str) -> bool {
    object.metadata.uid.as_deref() == Some(uid) && pod::is_active(object)
}
