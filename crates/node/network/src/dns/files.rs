//! Files through which the agent and the DNS server communicate, in `dns/` of the agent's data
//! directory. None is synced to disk: the agent rewrites them before it starts a server.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_node_fs::PRIVATE_DIR_MODE;
use tracing::warn;

use super::zone::Zone;

/// Name of the directory. `quorate down` and `quorate purge` use it to find the server.
pub const DIR: &str = "dns";
/// The zone file, which holds the DNS records.
pub const ZONE: &str = "zone.json";
/// Process ID of the newest server. All other servers exit.
pub const PID: &str = "pid";
/// Standard error of the servers.
pub const LOG: &str = "log";
/// File in the data directory that every agent rewrites at startup. A server of release 0.4 exits
/// if its copy in [`DIR`] differs.
const INCARNATION: &str = "incarnation";
/// Minimum interval between checks for a new zone file.
const RELOAD_INTERVAL: Duration = Duration::from_millis(5);

/// Creates the directory, and records that the running agent maintains it.
///
/// # Errors
/// If the data directory is missing or not writable.
pub fn prepare(data_dir: &Path) -> io::Result<()> {
    let dir = data_dir.join(DIR);
    match fs::DirBuilder::new().mode(PRIVATE_DIR_MODE).create(&dir) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    replace(&dir.join(INCARNATION), &fs::read(data_dir.join(INCARNATION))?)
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
    /// The last version read. Keeping it open prevents a later version from reusing its inode
    /// number.
    file: File,
    zone: Arc<Zone>,
    checked: Instant,
}

impl ZoneFile {
    pub fn open(path: PathBuf) -> io::Result<Self> {
        let mut file = File::open(&path)?;
        let zone = load(&mut file)?;
        Ok(Self { path, file, zone, checked: Instant::now() })
    }

    /// Returns the newest zone that loaded successfully.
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
