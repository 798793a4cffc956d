//! The kernel's watchdog, which resets the machine if a fenced pod outlives its lease: because the
//! fencing process is dead or starved, or because SIGKILL has no effect.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use tracing::{info, warn};

use crate::network::command::run;

/// Less than `fencing::MARGIN`, because the last keepalive may be just before a lease expires.
const TIMEOUT_SECONDS: u64 = 4;
const _: () = assert!(TIMEOUT_SECONDS < quorate_objects::fencing::MARGIN.as_secs());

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
    sysfs: PathBuf,
    /// The open device, while the watchdog is armed.
    armed: Option<File>,
    /// Why it could not be armed. It is tried again after the next idle period.
    pub error: Option<String>,
}

impl Watchdog {
    /// `None` if the machine has no such device. Does not open it.
    pub fn find(device: &Path) -> Option<Self> {
        let device = device.canonicalize().ok()?;
        let sysfs = Path::new("/sys/class/watchdog").join(device.file_name()?);
        Some(Self { device, sysfs, armed: None, error: None })
    }

    pub fn is_armed(&self) -> bool {
        self.armed.is_some()
    }

    /// Arms, feeds, starves or disarms the watchdog.
    pub async fn serve(&mut self, demand: Demand) {
        if demand != Demand::Idle && self.armed.is_none() && self.error.is_none() {
            match self.arm().await {
                Ok(file) => {
                    info!(device = %self.device.display(), "armed the watchdog");
                    self.armed = Some(file);
                }
                Err(error) => {
                    warn!(error, "failed to arm the watchdog");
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

    async fn arm(&self) -> Result<File, String> {
        if self.attribute("nowayout")? != 0 {
            return Err("it could never be stopped again; load its module with nowayout=0".into());
        }
        if self.attribute("timeout")? != TIMEOUT_SECONDS {
            // The ioctl would need unsafe code.
            let (seconds, device) = (TIMEOUT_SECONDS.to_string(), self.device.to_string_lossy());
            let set = run("wdctl", &["--settimeout", seconds.as_str(), &*device]).await;
            set.map_err(|error| format!("failed to set its timeout: {error}"))?;
            if self.attribute("timeout")? != TIMEOUT_SECONDS {
                return Err(format!("it is in use, or cannot time out after {seconds} s"));
            }
        }
        fs::OpenOptions::new().write(true).open(&self.device).map_err(|error| error.to_string())
    }

    fn attribute(&self, name: &str) -> Result<u64, String> {
        let path = self.sysfs.join(name);
        let value = fs::read_to_string(&path).ok().and_then(|text| text.trim().parse().ok());
        value.ok_or_else(|| format!("failed to read {}", path.display()))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    /// A watchdog whose device is a regular file.
    fn fake(dir: &Path, nowayout: &str) -> Watchdog {
        for (name, content) in [("device", ""), ("timeout", "4\n"), ("nowayout", nowayout)] {
            fs::write(dir.join(name), content).unwrap();
        }
        Watchdog { device: dir.join("device"), sysfs: dir.to_owned(), armed: None, error: None }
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
}
