//! Read-only access to the node's log directory: the kubelet's `/logs/`.
//!
//! Only a master that has authorized `nodes/log` asks for it.

use std::fs::{self, File};
use std::io::{self, Cursor, ErrorKind, Read};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_node_fs::safe_path::{self, PathFd};
use quorate_runtime::Output;

use super::streams::{CHUNK_BYTES, Sink, StreamError};

/// The master holds a whole response in memory.
const MAX_FILE_BYTES: u64 = 16 << 20;
const MAX_ENTRIES: usize = 10_000;
const MAX_PATH_BYTES: usize = 4096;
/// The last byte of a response. Masters of 0.4 would misread the failure "NotFound".
const COMPLETE: u8 = 0xff;
const MISSING: u8 = 0xfe;

/// Sends the file or listing at `path` below `root`. A hollow node has no root.
pub(super) async fn serve(
    root: Option<PathBuf>,
    path: &str,
    sink: &Sink,
) -> Result<(), StreamError> {
    let last = match send(root, path.into(), sink).await {
        Ok(()) => COMPLETE,
        Err(e) if matches!(e.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => MISSING,
        Err(error) => {
            let refused =
                matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::InvalidFilename);
            let reason = if refused { "BadRequest" } else { "Failed" };
            let message = format!("failed to read {path:?} in the node's log directory: {error}");
            return Err(StreamError { reason, message });
        }
    };
    sink.bytes(Output::Stdout, Bytes::from(vec![last])).await;
    Ok(())
}

async fn send(root: Option<PathBuf>, path: PathBuf, sink: &Sink) -> io::Result<()> {
    let root = root.ok_or(ErrorKind::NotFound)?;
    let mut content = quorate_host::blocking_io(move || open(&root, &path)).await?;
    loop {
        let read = quorate_host::blocking_io(move || {
            let mut chunk = vec![0_u8; CHUNK_BYTES];
            let length = content.read(&mut chunk)?;
            chunk.truncate(length);
            Ok((content, chunk))
        });
        let (rest, chunk) = read.await?;
        if chunk.is_empty() || !sink.bytes(Output::Stdout, Bytes::from(chunk)).await {
            return Ok(());
        }
        content = rest;
    }
}

fn refusal(text: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidInput, text)
}

/// Opens a file up to its present length, or a directory's listing.
fn open(root: &Path, path: &Path) -> io::Result<Box<dyn Read + Send>> {
    if path.as_os_str().len() > MAX_PATH_BYTES {
        return Err(refusal("the path is too long"));
    }
    let root = root.canonicalize()?;
    let (fd, found) = resolve(&root, path).map_err(|error| match error.kind() {
        ErrorKind::Other => refusal("the path and its symlinks must stay inside, without \"..\""),
        _ => error,
    })?;
    if found.is_dir() {
        return Ok(Box::new(Cursor::new(list(&root, path, MAX_ENTRIES)?)));
    }
    if !found.is_file() {
        return Err(refusal("only regular files and directories are served"));
    }
    if found.len() > MAX_FILE_BYTES {
        let limit = MAX_FILE_BYTES >> 20;
        return Err(refusal(&format!("the file exceeds {limit} MiB; read it on the node")));
    }
    Ok(Box::new(File::open(fd.path())?.take(found.len())))
}

/// Pins `path` below the canonical `root`, without opening a device or FIFO.
fn resolve(root: &Path, path: &Path) -> io::Result<(PathFd, fs::Metadata)> {
    let real = safe_path::find(root, path)?;
    // Follows no symlink, so one that has appeared since `find` cannot lead outside.
    let mut fd = PathFd::open(root)?;
    for part in real.strip_prefix(root).map_err(io::Error::other)? {
        fd = PathFd::open(&fd.path().join(part))?;
    }
    let found = fs::metadata(fd.path())?;
    Ok((fd, found))
}

/// The sorted names of the files and directories in `path`, one per line.
fn list(root: &Path, path: &Path, limit: usize) -> io::Result<String> {
    let (directory, _) = resolve(root, path)?;
    let mut lines = Vec::new();
    for (index, entry) in fs::read_dir(directory.path())?.enumerate() {
        if index == limit {
            return Err(refusal(&format!("it has over {limit} entries; request a file by name")));
        }
        let name = entry?.file_name();
        let end = match resolve(root, &path.join(&name)) {
            Ok((_, found)) if found.is_dir() => "/\n",
            Ok((_, found)) if found.is_file() => "\n",
            _ => continue,
        };
        lines.push(name.to_string_lossy().replace(char::is_control, "?") + end);
    }
    lines.sort();
    Ok(lines.concat())
}

#[cfg(test)]
#[path = "node_logs_test.rs"]
mod tests;
