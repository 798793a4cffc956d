//! The kernel's mount table. Reading it never touches a mounted file system, so it cannot hang.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use procfs_core::process::{MountInfo, MountOptFields};

/// The table of this process's mount namespace.
pub const OWN: &str = "/proc/self/mountinfo";

pub struct Mount {
    pub path: PathBuf,
    /// The device or other source, or `none`.
    pub source: String,
    /// Whether mounts below it propagate to its copies in containers, and back.
    pub shared: bool,
    /// Whether it has the option `nosymfollow`.
    pub no_symlinks: bool,
}

impl Mount {
    fn parse(line: &[u8]) -> Option<Self> {
        // The parser takes text, but paths are bytes. Latin-1 carries them through it.
        let line: String = line.iter().copied().map(char::from).collect();
        let info = MountInfo::from_line(&line).ok()?;
        let source = unescape(info.mount_source.as_deref().unwrap_or("none"));
        Some(Self {
            path: unescape(info.mount_point.to_str()?).into(),
            source: source.to_string_lossy().into_owned(),
            shared: info.opt_fields.iter().any(|field| matches!(field, MountOptFields::Shared(_))),
            no_symlinks: info.mount_options.contains_key("nosymfollow"),
        })
    }
}

/// Mounts in the kernel's order: one that hides another comes after it.
#[derive(Default)]
pub struct MountTable(Vec<Mount>);

impl MountTable {
    pub fn own() -> io::Result<Self> {
        Self::read(Path::new(OWN))
    }

    pub fn read(file: &Path) -> io::Result<Self> {
        Ok(Self::parse(&fs::read(file)?))
    }

    /// Parses the format of `mountinfo`, and skips malformed lines.
    pub fn parse(text: &[u8]) -> Self {
        Self(text.split(|byte| *byte == b'\n').filter_map(Mount::parse).collect())
    }

    pub fn iter(&self) -> impl Iterator<Item = &Mount> {
        self.0.iter()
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
pub fn resolve_parent(path: &Path) -> PathBuf {
    let parent = path.parent().and_then(|parent| parent.canonicalize().ok());
    parent.zip(path.file_name()).map_or_else(|| path.to_owned(), |(parent, name)| parent.join(name))
}

/// Decodes Latin-1 and the kernel's escapes, which the parser leaves in place.
fn unescape(field: &str) -> OsString {
    // The backslash comes last, so that it starts no further escape.
    let escapes =
        [(r"\040", " "), (r"\011", "\t"), (r"\012", "\n"), (r"\043", "#"), (r"\134", "\\")];
    let text = escapes.iter().fold(field.to_owned(), |text, (from, to)| text.replace(from, to));
    OsString::from_vec(text.chars().filter_map(|one| u8::try_from(one).ok()).collect())
}

#[cfg(test)]
#[path = "mount_table_test.rs"]
mod tests;
