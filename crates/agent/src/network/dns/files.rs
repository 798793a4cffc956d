//! Files through which the agent and the DNS server communicate, in `dns/` of the agent's data
//! directory. None is synced to disk: the agent rewrites them before it starts a server.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tracing::warn;

use super::zone::Zone;
use crate::data_dir::PRIVATE_DIR_MODE;

/// The directory. `quorate down` and `quorate purge` find the server by it.
pub const DIR: &str = "dns";
/// The records.
pub const ZONE: &str = "zone.json";
/// Process ID of the newest server. All other servers exit.
pub const PID: &str = "pid";
/// Standard error of the servers.
pub const LOG: &str = "log";
/// Every agent rewrites this file of the data directory when it starts. One that maintains the zone
/// file also copies it to [`DIR`].
const INCARNATION: &str = "incarnation";
/// Minimum interval between checks for a new zone file.
const RELOAD_INTERVAL: Duration = Duration::from_millis(5);

/// Creates the directory, and records that the running agent maintains it.
///
/// # Errors
/// When the data directory is gone or cannot be written.
pub fn prepare(data_dir: &Path) -> io::Result<()> {
    let dir = data_dir.join(DIR);
    match fs::DirBuilder::new().mode(PRIVATE_DIR_MODE).create(&dir) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    replace(&dir.join(INCARNATION), &fs::read(data_dir.join(INCARNATION))?)
}

/// Whether the last agent that started is of a release that serves DNS itself, as after a rollback.
pub fn is_abandoned(dir: &Path) -> bool {
    match (fs::read(dir.join(INCARNATION)), fs::read(dir.with_file_name(INCARNATION))) {
        (Ok(copy), Ok(original)) => copy != original,
        _ => false,
    }
}

/// Replaces a file atomically.
pub fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let temporary = path.with_extension("new");
    fs::write(&temporary, content)?;
    fs::rename(&temporary, path)
}

/// The zone file, reloaded when it is replaced.
pub struct ZoneFile {
    path: PathBuf,
    /// The last version seen. While it is open, no later version can get its inode number.
    file: File,
    zone: Arc<Zone>,
    checked: Instant,
}

impl ZoneFile {
    /// Loads the file.
    pub fn open(path: PathBuf) -> io::Result<Self> {
        let mut file = File::open(&path)?;
        let zone = load(&mut file)?;
        Ok(Self { path, file, zone, checked: Instant::now() })
    }

    /// The newest zone that could be loaded.
    pub fn current(&mut self) -> Arc<Zone> {
        if self.checked.elapsed() >= RELOAD_INTERVAL {
            match self.reload() {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    warn!(%error, "failed to load the zone file; serving the previous version");
                }
                _ => {}
            }
            self.checked = Instant::now();
        }
        Arc::clone(&self.zone)
    }

    fn reload(&mut self) -> io::Result<()> {
        if fs::metadata(&self.path)?.ino() != self.file.metadata()?.ino() {
            self.file = File::open(&self.path)?;
            self.zone = load(&mut self.file)?;
        }
        Ok(())
    }
}

fn load(file: &mut File) -> io::Result<Arc<Zone>> {
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(Arc::new(Zone::new(serde_json::from_slice(&bytes)?)))
}
