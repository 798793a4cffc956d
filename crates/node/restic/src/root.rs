//! The root of a volume, and its attributes. restic does not save those, so they are tags.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use rustix::fs::{XattrFlags, fgetxattr, flistxattr, fsetxattr};
use rustix::io::Errno;

use crate::{ResticError, SHORT, blocking};

/// The kernel's limit on one value, and on the list of names.
const XATTR_BYTES: usize = 64 << 10;
/// Tags are one argument of restic, and part of each listing.
const MAX_TAG_BYTES: usize = 32 << 10;
/// Entries that are not the user's data.
const NOT_DATA: [&str; 2] = ["lost+found", quorate_node_fs::restore_marker::NAME];

/// Two descriptors of one directory.
#[derive(Clone)]
pub struct Root {
    /// The one that restic gets for a backup.
    pub readable: Arc<File>,
    pub writable: Arc<File>,
}

impl Root {
    /// A path to [`Self::writable`] that is valid in this process.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        PathBuf::from(format!("/proc/self/fd/{}/.", self.writable.as_raw_fd()))
    }

    pub(crate) async fn read<T: Send + 'static>(
        &self,
        timeout: Duration,
        work: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> Result<T, ResticError> {
        let root = self.clone();
        blocking("read the volume", timeout, move || work(&root)).await
    }

    /// Empty files and directories count as data.
    pub(crate) async fn is_empty(&self) -> Result<bool, ResticError> {
        let is_empty = |root: &Self| -> io::Result<bool> {
            for entry in fs::read_dir(root.path())? {
                if !NOT_DATA.contains(&&*entry?.file_name().to_string_lossy()) {
                    return Ok(false);
                }
            }
            Ok(true)
        };
        self.read(SHORT, is_empty).await
    }

    /// Identifies a volume. A node that has lost its disk recreates the directory, and the application
    /// may fill it, so the PVC alone would let those backups age out the good ones.
    pub(crate) async fn series(&self, owner: &str) -> Result<String, ResticError> {
        let found = self.read(SHORT, |root| root.readable.metadata()).await?;
        let created = found.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        let identity = format!("{owner} {}", created.unwrap_or_default().as_nanos());
        Ok(format!("{:016x}", quorate_objects::fnv(identity.as_bytes())))
    }

    /// `root=UID:GID:MODE`, with an octal mode, and `xattrs=NAME:VALUE;...`, in hexadecimal.
    pub(crate) fn tags(&self) -> io::Result<String> {
        let (file, found) = (&*self.readable, self.readable.metadata()?);
        let (mut names, mut value) = (vec![0_u8; XATTR_BYTES], vec![0_u8; XATTR_BYTES]);
        let length = match flistxattr(file, names.as_mut_slice()) {
            Err(Errno::NOTSUP) => 0,
            listed => listed?,
        };
        let mut xattrs = Vec::new();
        for name in names[..length].split(|byte| *byte == 0).filter(|name| is_data(name)) {
            let length = fgetxattr(file, name, value.as_mut_slice())?;
            xattrs.push(format!("{}:{}", hex::encode(name), hex::encode(&value[..length])));
        }
        let (xattrs, mode) = (xattrs.join(";"), found.mode() & 0o7777);
        if xattrs.len() > MAX_TAG_BYTES {
            return Err(io::Error::other("its root has over 16 KiB of xattrs; remove some"));
        }
        Ok(format!("root={}:{}:{mode:o},xattrs={xattrs}", found.uid(), found.gid()))
    }

    /// Applies the values of those tags. Either may be empty.
    pub(crate) fn apply(&self, owner: &str, xattrs: &str) -> io::Result<()> {
        for (name, value) in xattrs.split(';').filter_map(|pair| pair.split_once(':')) {
            let name = hex::decode(name).map_err(io::Error::other)?;
            let value = hex::decode(value).map_err(io::Error::other)?;
            if is_data(&name) {
                let set = fsetxattr(&*self.writable, name.as_slice(), &value, XattrFlags::empty());
                set.map_err(|error| {
                    let name = String::from_utf8_lossy(&name);
                    io::Error::other(format!("{name}: {error}; use storage with ACLs and xattrs"))
                })?;
            }
        }
        let Some((uid, gid, mode)) = parse_owner(owner) else { return Ok(()) };
        fchown(&*self.writable, Some(uid), Some(gid))?;
        self.writable.set_permissions(Permissions::from_mode(mode))
    }
}

/// Other xattrs describe the place: a volume's identity, security labels, a file system's own.
fn is_data(name: &[u8]) -> bool {
    name.starts_with(b"user.") || name.starts_with(b"system.posix_acl_")
}

fn parse_owner(text: &str) -> Option<(u32, u32, u32)> {
    let mut parts = text.split(':');
    let (uid, gid) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
    Some((uid, gid, u32::from_str_radix(parts.next()?, 8).ok()? & 0o7777))
}
