//! The storage system behind the test driver. A volume is a tmpfs or a loop device that every node
//! can reach.
//!
//! It enforces the order of operations that the CSI specification demands of an orchestrator, and
//! records each violation, so that a retry cannot hide one.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::{Context as _, Result, ensure};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use tempfile::TempDir;

const NONE: Option<&str> = None;

pub(super) struct Backend {
    state: Mutex<State>,
}

pub(super) struct State {
    pub volumes: BTreeMap<String, Volume>,
    /// The operations that changed something, as in `stage n1`.
    pub history: Vec<String>,
    pub violations: Vec<String>,
    /// The `volume_context` of the last `NodePublishVolume`.
    pub last_context: BTreeMap<String, String>,
    /// Declared after the volumes, so that they are unmounted before it is removed.
    dir: TempDir,
}

pub(super) struct Volume {
    /// The tmpfs, or the loop device.
    pub source: PathBuf,
    /// Holds the loop device, which the kernel releases when it is closed.
    device: Option<File>,
    pub attached_to: Option<String>,
    staged_at: Option<PathBuf>,
    published_at: Vec<PathBuf>,
}

impl Backend {
    pub(super) fn new() -> Result<Self> {
        let state = State {
            volumes: BTreeMap::new(),
            history: Vec::new(),
            violations: Vec::new(),
            last_context: BTreeMap::new(),
            dir: tempfile::Builder::new().prefix("quorate-test-csi-").tempdir()?,
        };
        Ok(Self { state: Mutex::new(state) })
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs an operation, and records its failure as a violation.
    pub(super) fn run<T>(&self, operation: impl FnOnce(&mut State) -> Result<T>) -> Result<T> {
        let mut state = self.state();
        let result = operation(&mut state);
        if let Err(error) = &result {
            state.violations.push(format!("{error:#}"));
        }
        result
    }
}

impl State {
    pub(super) fn volume(&mut self, id: &str) -> Result<&mut Volume> {
        self.volumes.get_mut(id).with_context(|| format!("volume {id} does not exist"))
    }

    pub(super) fn create(&mut self, id: &str, bytes: u64, block: bool) -> Result<()> {
        if self.volumes.contains_key(id) {
            return Ok(());
        }
        let mut source = self.dir.path().join(id);
        let mut device = None;
        if block {
            File::create(&source)?.set_len(bytes)?;
            source = losetup(&["--find", "--show"], &source)?.into();
            device = Some(File::open(&source)?);
            // Detaching a device that is open only marks it for release.
            losetup(&["--detach"], &source)?;
        } else {
            fs::create_dir(&source)?;
            let options = format!("size={bytes},mode=755");
            mount(Some("csi"), &source, Some("tmpfs"), MsFlags::empty(), Some(options.as_str()))?;
        }
        let volume =
            Volume { source, device, attached_to: None, staged_at: None, published_at: Vec::new() };
        self.volumes.insert(id.to_owned(), volume);
        self.history.push("create".to_owned());
        Ok(())
    }

    pub(super) fn delete(&mut self, id: &str) -> Result<()> {
        let Some(volume) = self.volumes.get(id) else { return Ok(()) };
        ensure!(volume.attached_to.is_none(), "{id} was deleted while attached");
        ensure!(volume.published_at.is_empty(), "{id} was deleted while published");
        self.volumes.remove(id);
        self.history.push("delete".to_owned());
        Ok(())
    }

    pub(super) fn attach(&mut self, id: &str, node: &str) -> Result<()> {
        let attached_to = &mut self.volume(id)?.attached_to;
        if let Some(other) = attached_to {
            ensure!(other == node, "{id} was attached to {node} while attached to {other}");
            return Ok(());
        }
        *attached_to = Some(node.to_owned());
        self.history.push(format!("attach {node}"));
        Ok(())
    }

    pub(super) fn detach(&mut self, id: &str, node: &str) -> Result<()> {
        let Some(volume) = self.volumes.get_mut(id) else { return Ok(()) };
        if volume.attached_to.as_deref() == Some(node) {
            ensure!(volume.staged_at.is_none(), "{id} was detached from {node} while staged");
            volume.attached_to = None;
            self.history.push(format!("detach {node}"));
        }
        Ok(())
    }

    pub(super) fn stage(&mut self, id: &str, node: &str, path: &Path) -> Result<()> {
        let volume = self.volume(id)?;
        ensure!(volume.attached_to.as_deref() == Some(node), "{id} is not attached to {node}");
        ensure!(path.is_dir(), "the staging path {} is not a directory", path.display());
        if let Some(other) = &volume.staged_at {
            ensure!(other == path, "{id} was staged at a second path");
            return Ok(());
        }
        if volume.device.is_none() {
            bind(&volume.source, path)?;
        }
        volume.staged_at = Some(path.to_owned());
        self.history.push(format!("stage {node}"));
        Ok(())
    }

    pub(super) fn unstage(&mut self, id: &str, node: &str, path: &Path) -> Result<()> {
        let Some(volume) = self.volumes.get_mut(id) else { return Ok(()) };
        if volume.staged_at.as_deref() != Some(path) {
            return Ok(());
        }
        ensure!(volume.published_at.is_empty(), "{id} was unstaged while published");
        if volume.device.is_none() {
            unmount(path)?;
        }
        volume.staged_at = None;
        self.history.push(format!("unstage {node}"));
        Ok(())
    }

    /// `staged` is `None` for an inline volume.
    pub(super) fn publish(
        &mut self,
        id: &str,
        node: &str,
        staged: Option<&Path>,
        target: &Path,
    ) -> Result<()> {
        let volume = self.volume(id)?;
        ensure!(volume.staged_at.as_deref() == staged, "{id} is not staged at {staged:?}");
        if volume.published_at.iter().any(|path| path == target) {
            return Ok(());
        }
        ensure!(target.parent().is_some_and(Path::is_dir), "{} has no parent", target.display());
        if volume.device.is_some() {
            File::create(target)?;
        } else {
            fs::create_dir_all(target)?;
        }
        bind(&volume.source, target)?;
        volume.published_at.push(target.to_owned());
        self.history.push(format!("publish {node}"));
        Ok(())
    }

    pub(super) fn unpublish(&mut self, id: &str, node: &str, target: &Path) -> Result<()> {
        let Some(volume) = self.volumes.get_mut(id) else { return Ok(()) };
        let Some(index) = volume.published_at.iter().position(|path| path == target) else {
            return Ok(());
        };
        unmount(target)?;
        volume.published_at.remove(index);
        if volume.device.is_some() {
            fs::remove_file(target)?;
        } else {
            fs::remove_dir(target)?;
        }
        self.history.push(format!("unpublish {node}"));
        Ok(())
    }

    pub(super) fn expand(&mut self, id: &str, node: &str, bytes: i64) -> Result<()> {
        let volume = self.volume(id)?;
        ensure!(volume.staged_at.is_some(), "{id} was expanded before it was staged");
        let options = format!("size={bytes}");
        mount(NONE, &volume.source, NONE, MsFlags::MS_REMOUNT, Some(options.as_str()))?;
        self.history.push(format!("expand {node}"));
        Ok(())
    }
}

impl Volume {
    /// Drops the mounts on the node, as a reboot does. Their directories stay.
    pub(super) fn lose_mounts(&mut self) {
        for path in self.published_at.drain(..).chain(self.staged_at.take()) {
            // The staging path of a block volume is not a mount point.
            let _ = umount2(&path, MntFlags::MNT_DETACH);
        }
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        self.lose_mounts();
        if self.device.is_none()
            && let Err(error) = unmount(&self.source)
        {
            eprintln!("{error:#}");
        }
    }
}

fn bind(source: &Path, target: &Path) -> Result<()> {
    mount(Some(source), target, NONE, MsFlags::MS_BIND, NONE)
        .with_context(|| format!("failed to mount {}", target.display()))
}

fn unmount(path: &Path) -> Result<()> {
    umount2(path, MntFlags::MNT_DETACH)
        .with_context(|| format!("failed to unmount {}", path.display()))
}

fn losetup(options: &[&str], path: &Path) -> Result<String> {
    let output = Command::new("/sbin/losetup").args(options).arg(path).output();
    let output = output.context("failed to run losetup")?;
    ensure!(output.status.success(), "losetup: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}
