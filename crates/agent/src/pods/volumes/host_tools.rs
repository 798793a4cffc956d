//! The node's rsync for holder pods, whose image has no programs. It runs in the container, so that
//! a symlink in the volume cannot lead it to the node's files. Only a fixed list of executables and
//! their shared libraries are mounted.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use k8s_openapi::api::core::v1::{Container, Pod};
use quorate_objects::volume_access::{HOLDER_IMAGE, HOST_TOOLS};
use quorate_runtime::Bind;

use super::error::VolumeError;

const PROGRAMS: [&str; 6] = ["rsync", "sh", "cat", "du", "stat", "sync"];
const PROGRAM_DIRECTORIES: [&str; 3] = ["/usr/bin", "/bin", "/usr/local/bin"];
/// Tells the dynamic linker where libraries outside its default directories are.
const LINKER_CACHE: &str = "/etc/ld.so.cache";

/// The container's mounts of host tools; none unless its pod asks for them.
///
/// # Errors
/// If a program is not installed.
pub fn binds(pod: &Pod, container: &Container) -> Result<Vec<Bind>, VolumeError> {
    let asks = pod.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(HOST_TOOLS));
    if !asks || container.image.as_deref() != Some(HOLDER_IMAGE) {
        return Ok(Vec::new());
    }
    let mut files = BTreeMap::new();
    for name in PROGRAMS {
        let mut candidates = PROGRAM_DIRECTORIES.iter().map(|dir| Path::new(dir).join(name));
        let missing = || VolumeError::ToolMissing { name };
        let program = candidates.find(|path| path.is_file()).ok_or_else(missing)?;
        let listed = Command::new("ldd").arg(&program).stdin(Stdio::null()).output();
        let listed = listed.map_err(|source| VolumeError::Ldd { source })?;
        for library in libraries(&String::from_utf8_lossy(&listed.stdout)) {
            files.insert(library.to_owned(), PathBuf::from(library));
        }
        files.insert(format!("/usr/bin/{name}"), program);
    }
    if Path::new(LINKER_CACHE).is_file() {
        files.insert(LINKER_CACHE.to_owned(), LINKER_CACHE.into());
    }
    let bind = |(target, source): (String, PathBuf)| Bind {
        // These are the node's own files, whose SELinux labels must stay.
        relabel: false,
        ..Bind::of_path(source, target, true)
    };
    Ok(files.into_iter().map(bind).collect())
}

/// The paths in the output of `ldd`.
fn libraries(listed: &str) -> impl Iterator<Item = &str> {
    listed.split_whitespace().filter(|word| word.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_libraries_and_the_linker() {
        let listed = "\tlinux-vdso.so.1 (0x7f)\n\tlibc.so.6 => /lib/libc.so.6 (0x7e)\n\t\
                      /lib64/ld-linux-x86-64.so.2 (0x7d)\n";
        assert!(libraries(listed).eq(["/lib/libc.so.6", "/lib64/ld-linux-x86-64.so.2"]));
    }
}
