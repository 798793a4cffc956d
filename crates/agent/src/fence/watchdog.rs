//! The kernel's watchdog, which resets the machine if a fenced pod outlives its lease: because the
//! fencing process is dead or starved, or because SIGKILL has no effect.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use quorate_network::command::{CommandError, run};
use tracing::{info, warn};

/// The device that the systemd unit names. Unlike any other, it need not exist.
const DEFAULT_DEVICE: &str = "/dev/watchdog0";
/// Less than `fencing::MARGIN`, because the last keepalive may be just before a lease expires.
const TIMEOUT_SECONDS: u64 = 4;
const _: () = assert!(TIMEOUT_SECONDS < quorate_objects::fencing::MARGIN.as_secs());

#[derive(Debug, thiserror::Error)]
enum ArmError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("it could never be stopped again; load its module with nowayout=0")]
    NoWayOut,
    #[error("failed to set its timeout: {source}")]
    SetTimeout { source: CommandError },
    #[error("it is in use, or cannot time out after {TIMEOUT_SECONDS} s")]
    WrongTimeout,
    #[error("failed to read {path}")]
    Attribute { path: PathBuf },
}

/// What the node's fenced pods need from the watchdog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Demand {
    /// None is running, so the machine must not be reset.
    Idle,
    /// All that run have a lease.
    Leased,
    /// One has outlived its lease.
    Overdue,
}

pub struct Watchdog {
    device: PathBuf,
    /// The directory with the attributes of all watchdogs.
    sysfs: PathBuf,
    /// The open device, while the watchdog is armed.
    armed: Option<File>,
    /// Why it could not be armed. It is tried again after the next idle period.
    pub error: Option<String>,
}

impl Watchdog {
    /// Does not open the device.
    pub fn new(device: PathBuf) -> Self {
        Self { device, sysfs: "/sys/class/watchdog".into(), armed: None, error: None }
    }

    pub fn is_armed(&self) -> bool {
        self.armed.is_some()
    }

    /// Arms, feeds, starves or disarms the watchdog. Must not be cancelled: that could kill `wdctl`
    /// while it has the device open, and leave the timer running.
    pub async fn serve(&mut self, demand: Demand) {
        let is_wanted = demand != Demand::Idle && self.armed.is_none() && self.error.is_none();
        if is_wanted && (self.device != Path::new(DEFAULT_DEVICE) || self.device.exists()) {
            match self.arm().await {
                Ok(file) => {
                    info!(device = %self.device.display(), "armed the watchdog");
                    self.armed = Some(file);
                }
                Err(error) => {
                    warn!(%error, "failed to arm the watchdog");
                    self.error = Some(format!("{}: {error}", self.device.display()));
                }
            }
        }
        let written = match demand {
            Demand::Leased => self.armed.as_mut().map(|file| file.write_all(b".")),
            Demand::Overdue => None,
            Demand::Idle => {
                self.error = None;
                // The "magic close": closing the device after a V stops the timer.
                self.armed.take().map(|mut file| file.write_all(b"V"))
            }
        };
        if let Some(Err(error)) = written {
            warn!(%error, "failed to write to the watchdog");
        }
    }

    async fn arm(&self) -> Result<File, ArmError> {
        let device = self.device.canonicalize()?;
        let sysfs = self.sysfs.join(device.file_name().unwrap_or_default());
        if attribute(&sysfs, "nowayout")? != 0 {
            return Err(ArmError::NoWayOut);
        }
        if attribute(&sysfs, "timeout")? != TIMEOUT_SECONDS {
            // The ioctl would need unsafe code.
            let (seconds, device) = (TIMEOUT_SECONDS.to_string(), self.device.to_string_lossy());
            let set = run("wdctl", &["--settimeout", seconds.as_str(), &*device]).await;
            set.map_err(|source| ArmError::SetTimeout { source })?;
            if attribute(&sysfs, "timeout")? != TIMEOUT_SECONDS {
                return Err(ArmError::WrongTimeout);
            }
        }
        fs::OpenOptions::new().write(true).open(&self.device).map_err(ArmError::from)
    }
}

fn attribute(sysfs: &Path, name: &str) -> Result<u64, ArmError> {
    let path = sysfs.join(name);
    let value = fs::read_to_string(&path).ok().and_then(|text| text.trim().parse().ok());
    value.ok_or(ArmError::Attribute { path })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    /// A watchdog whose device is a regular file.
    fn fake(dir: &Path, nowayout: &str) -> Watchdog {
        fs::create_dir_all(dir.join("sys/device")).unwrap();
        fs::write(dir.join("device"), "").unwrap();
        fs::write(dir.join("sys/device/timeout"), "4\n").unwrap();
        fs::write(dir.join("sys/device/nowayout"), nowayout).unwrap();
        Watchdog { sysfs: dir.join("sys"), ..Watchdog::new(dir.join("device")) }
    }

    #[tokio::test]
    async fn is_armed_only_while_a_fenced_pod_runs() {
        let dir = tempfile::tempdir().unwrap();
        let mut watchdog = fake(dir.path(), "0\n");
        for (demand, armed, written) in [
            (Demand::Idle, false, ""),
            (Demand::Leased, true, "."),
            (Demand::Overdue, true, "."),
            (Demand::Leased, true, ".."),
            (Demand::Idle, false, "..V"),
        ] {
            watchdog.serve(demand).await;
            assert_eq!(watchdog.is_armed(), armed, "{demand:?}");
            assert_eq!(fs::read_to_string(&watchdog.device).unwrap(), written, "{demand:?}");
        }
    }

    #[tokio::test]
    async fn refuses_a_device_that_cannot_be_stopped() {
        let dir = tempfile::tempdir().unwrap();
        let mut watchdog = fake(dir.path(), "1\n");
        watchdog.serve(Demand::Leased).await;
        assert!(!watchdog.is_armed());
        assert!(watchdog.error.unwrap().contains("nowayout=0"));
    }

    #[tokio::test]
    async fn reports_a_missing_device() {
        let dir = tempfile::tempdir().unwrap();
        let mut watchdog = Watchdog::new(dir.path().join("mistyped"));
        watchdog.serve(Demand::Leased).await;
        assert!(watchdog.error.unwrap().contains("mistyped: No such file"));
    }
}
