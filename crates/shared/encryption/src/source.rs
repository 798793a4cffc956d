//! Key sources: reading a key file or a command's output, and updating a key file.

use std::fmt;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use quorate_fs_util::replace_file_keeping_owner;
use tokio::io::AsyncReadExt as _;
use tokio::process::Command;

use crate::error::EncryptionError;

/// Size limit of a source's text: about 900 keys.
const MAX_TEXT_BYTES: usize = 64 * 1024;
const READ_LIMIT: u64 = MAX_TEXT_BYTES as u64 + 1;
const COMMAND_TIMEOUT: Duration = Duration::from_secs(20);
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(5);
const FILE_MODE: u32 = 0o600;

/// Where keys come from. The text has one key per line; empty lines and `#` comments are ignored.
#[derive(Clone, PartialEq, Eq)]
pub enum KeySource {
    /// A file.
    File(PathBuf),
    /// The standard output of a command, which is run with `sh -c`.
    Command(String),
}

/// Omits the command, which may contain a credential.
impl fmt::Display for KeySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => write!(f, "{}", path.display()),
            Self::Command(_) => f.write_str("the output of --encryption-key-command"),
        }
    }
}

impl fmt::Debug for KeySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeySource({self})")
    }
}

impl KeySource {
    pub(crate) async fn read(&self) -> Result<String, EncryptionError> {
        let bytes =
            match self {
                Self::File(path) => read_file(path).await.map_err(|error| {
                    EncryptionError::File { action: "read", path: path.clone(), error }
                })?,
                Self::Command(command) => run(command, COMMAND_TIMEOUT).await?,
            };
        self.text(bytes)
    }

    fn text(&self, bytes: Vec<u8>) -> Result<String, EncryptionError> {
        let invalid = |problem| EncryptionError::Format { location: self.to_string(), problem };
        if bytes.len() > MAX_TEXT_BYTES {
            return Err(invalid(format!("is larger than {MAX_TEXT_BYTES} bytes")));
        }
        String::from_utf8(bytes).map_err(|_| invalid("is not text".to_owned()))
    }
}

async fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let path = path.to_owned();
    let read = move || {
        let mut bytes = Vec::new();
        File::open(path)?.take(READ_LIMIT).read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    quorate_host::spawn_blocking(read).await?
}

/// Returns the command's output. Its standard error is the caller's.
pub(crate) async fn run(command: &str, timeout: Duration) -> Result<Vec<u8>, EncryptionError> {
    let failed = |error: io::Error| EncryptionError::Command(format!("failed to run: {error}"));
    let mut shell = Command::new("/bin/sh");
    shell.arg("-c").arg(command).stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
    let mut child = shell.spawn().map_err(failed)?;
    let output = async {
        let mut bytes = Vec::new();
        if let Some(stdout) = child.stdout.take() {
            stdout.take(READ_LIMIT).read_to_end(&mut bytes).await.map_err(failed)?;
        }
        // The caller refuses output above the limit, and the command may never end.
        if bytes.len() <= MAX_TEXT_BYTES {
            let status = child.wait().await.map_err(failed)?;
            if !status.success() {
                return Err(EncryptionError::Command(format!("failed ({status})")));
            }
        }
        Ok(bytes)
    };
    let late = || EncryptionError::Command(format!("did not finish within {timeout:?}"));
    tokio::time::timeout(timeout, output).await.map_err(|_| late())?
}

/// Atomically replaces the key file's text by `change` of it, and creates the file if it is
/// missing. Processes that share the file take turns, so that none drops another's key. Blocking.
pub(crate) fn update_file(
    path: &Path,
    change: impl FnOnce(&str) -> Result<String, EncryptionError>,
) -> Result<(), EncryptionError> {
    let failed = |error| EncryptionError::File { action: "write", path: path.to_owned(), error };
    let source = KeySource::File(path.to_owned());
    let locked = lock(path).map_err(failed)?;
    let mut bytes = Vec::new();
    (&locked).take(READ_LIMIT).read_to_end(&mut bytes).map_err(failed)?;
    let old = source.text(bytes)?;
    // Never write a file that the next start would refuse.
    let new = source.text(change(&old)?.into_bytes())?;
    if new == old { Ok(()) } else { replace(path, &new).map_err(failed) }
}

fn replace(path: &Path, text: &str) -> io::Result<()> {
    // A symbolic link stays one.
    let path = fs::canonicalize(path)?;
    replace_file_keeping_owner(&path, text.as_bytes(), FILE_MODE)?;
    // `lock` may have created it as root.
    let directory = fs::metadata(path.parent().unwrap_or(&path))?;
    if fs::metadata(&path)?.uid() == 0 && directory.uid() != 0 {
        chown(&path, Some(directory.uid()), Some(directory.gid()))?;
    }
    Ok(())
}

/// Locks the file that `path` names. The previous holder of the lock may have replaced it.
fn lock(path: &Path) -> io::Result<File> {
    let deadline = Instant::now() + LOCK_TIMEOUT;
    while Instant::now() < deadline {
        let mut options = OpenOptions::new();
        let file = options.read(true).append(true).create(true).mode(FILE_MODE).open(path)?;
        match file.try_lock() {
            Ok(()) if file.metadata()?.ino() == fs::metadata(path)?.ino() => return Ok(file),
            Ok(()) | Err(TryLockError::WouldBlock) => quorate_host::sleep(LOCK_POLL_INTERVAL),
            Err(TryLockError::Error(error)) => return Err(error),
        }
    }
    Err(io::Error::new(io::ErrorKind::TimedOut, "another process holds its lock"))
}
