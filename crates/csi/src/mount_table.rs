//! The kernel's mount table. Reading it never touches a mounted file system, so it cannot hang.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The table of the agent's own mount namespace.
pub(super) const OWN: &str = "/proc/self/mountinfo";

pub(super) struct Mount {
    pub path: PathBuf,
    /// Whether mounts below it propagate to its copies in containers, and back.
    pub shared: bool,
}

/// Mounts in the kernel's order: one that hides another comes after it.
pub(super) struct MountTable(Vec<Mount>);

impl MountTable {
    pub fn read(file: &Path) -> io::Result<Self> {
        let text = fs::read(file)?;
        let mounts = text.split(|byte| *byte == b'\n').filter_map(|line| {
            let mut fields = line.split(|byte| *byte == b' ');
            let path = unescape(fields.nth(4)?);
            let mut optional = fields.take_while(|field| *field != b"-");
            Some(Mount { path, shared: optional.any(|field| field.starts_with(b"shared:")) })
        });
        Ok(Self(mounts.collect()))
    }

    pub fn is_mount_point(&self, path: &Path) -> bool {
        let path = resolve_parent(path);
        self.0.iter().any(|mount| mount.path == path)
    }

    /// The mount points at and below `path`, latest first.
    pub fn below(&self, path: &Path) -> Vec<PathBuf> {
        let path = resolve_parent(path);
        let inside = self.0.iter().rev().filter(|mount| mount.path.starts_with(&path));
        inside.map(|mount| mount.path.clone()).collect()
    }

    /// The mount that holds a canonical path.
    pub fn containing(&self, path: &Path) -> Option<&Mount> {
        let around = self.0.iter().filter(|mount| path.starts_with(&mount.path));
        around.max_by_key(|mount| mount.path.as_os_str().len())
    }
}

/// The path as the table would list it. The last component, which may be a hung mount, is not
/// accessed.
pub(super) fn resolve_parent(path: &Path) -> PathBuf {
    let parent = path.parent().and_then(|parent| parent.canonicalize().ok());
    parent.zip(path.file_name()).map_or_else(|| path.to_owned(), |(parent, name)| parent.join(name))
}

/// The kernel writes whitespace and backslashes as `\` and three octal digits.
fn unescape(field: &[u8]) -> PathBuf {
    let mut parts = field.split(|byte| *byte == b'\\');
    let mut path = parts.next().unwrap_or_default().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at(part.len().min(3));
        path.extend(u8::from_str_radix(&String::from_utf8_lossy(digits), 8).ok());
        path.extend_from_slice(rest);
    }
    OsString::from_vec(path).into()
}
