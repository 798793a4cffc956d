//! The registration socket and its directory, which only one agent or kubelet may serve.

use std::fs::{self, DirBuilder, File, Permissions, TryLockError};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{
    DirBuilderExt as _, FileTypeExt as _, MetadataExt as _, PermissionsExt as _,
};
use std::path::{Path, PathBuf};

use tokio::net::{UnixListener, UnixStream};

use crate::error::SocketError;

/// The subdirectory of the kubelet directory that holds all sockets.
pub(crate) const DIRECTORY: &str = "device-plugins";
pub(crate) const NAME: &str = "kubelet.sock";
/// A kubelet that has had a plugin leaves this file, so it is recognized while it restarts.
const KUBELET_CHECKPOINT: &str = "kubelet_internal_checkpoint";

/// Inode and modification time: they tell a socket from its successor at the same path.
type SocketId = (u64, i64, i64);

/// The right to serve a directory.
pub(crate) struct Claim {
    _lock: File,
    socket: PathBuf,
    id: SocketId,
}

impl Claim {
    /// Binds the socket, and removes those of the plugins, which makes them register again.
    pub async fn bind(directory: &Path) -> Result<(Self, UnixListener), SocketError> {
        DirBuilder::new().recursive(true).mode(0o750).create(directory)?;
        let lock = lock(directory)?;
        let address = short_path(&lock, NAME);
        match UnixStream::connect(&address).await.map_err(|error| error.kind()) {
            Err(io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused) => {}
            _ => return Err(SocketError::Taken),
        }
        remove_sockets(directory)?;
        let listener = UnixListener::bind(&address)?;
        // A plugin can mount any path of the host into containers.
        fs::set_permissions(&address, Permissions::from_mode(0o600))?;
        let socket = directory.join(NAME);
        Ok((Self { _lock: lock, id: id(&socket)?, socket }, listener))
    }

    /// False once the socket has been removed or replaced.
    pub fn is_intact(&self) -> bool {
        id(&self.socket).is_ok_and(|id| id == self.id)
    }
}

fn lock(directory: &Path) -> Result<File, SocketError> {
    if directory.join(KUBELET_CHECKPOINT).exists() {
        return Err(SocketError::Kubelet(KUBELET_CHECKPOINT));
    }
    let file = File::open(directory)?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(SocketError::Taken),
        Err(TryLockError::Error(error)) => Err(error.into()),
    }
}

fn id(socket: &Path) -> io::Result<SocketId> {
    fs::symlink_metadata(socket).map(|found| (found.ino(), found.mtime(), found.mtime_nsec()))
}

fn remove_sockets(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)?.flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_socket()) {
            // Its plugin may just have removed it.
            let _ = fs::remove_file(entry.path());
        }
    }
    Ok(())
}

/// A socket's address is limited to 107 bytes, so its directory is named by a descriptor.
pub(crate) fn short_path(directory: &File, name: &str) -> String {
    format!("/proc/self/fd/{}/{name}", directory.as_raw_fd())
}

/// Removes the socket of a stopped agent, and its directories if they are empty then. What another
/// agent or a kubelet serves stays. Does blocking I/O.
pub fn clean_up(kubelet_dir: &Path) {
    let directory = kubelet_dir.join(DIRECTORY);
    let Ok(lock) = lock(&directory) else { return };
    if std::os::unix::net::UnixStream::connect(short_path(&lock, NAME)).is_err() {
        let _ = fs::remove_file(directory.join(NAME));
        let _ = fs::remove_dir(&directory).and_then(|()| fs::remove_dir(kubelet_dir));
    }
}

#[cfg(test)]
#[path = "socket_test.rs"]
mod tests;
