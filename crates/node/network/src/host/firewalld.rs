//! Adds the overlay devices to firewalld's `trusted` zone, because the default zone rejects the
//! traffic that they forward to pods. Docker does something similar for the bridge.

use std::path::Path;
use std::time::{Duration, Instant};

use tracing::info;

use super::FirewallError;
use crate::command::run;

/// firewalld creates this directory when it starts.
const RUNTIME_DIR: &str = "/run/firewalld";
/// Minimum interval between `firewall-cmd` calls, which are expensive, when their effect cannot be
/// verified in nftables.
const BLIND_RETRY: Duration = Duration::from_secs(30);

#[must_use]
pub fn may_be_running() -> bool {
    Path::new(RUNTIME_DIR).exists()
}

#[derive(Default)]
pub struct Firewalld {
    /// Whether an overlay device is in the `trusted` zone.
    pub trusts_tunnel: bool,
    /// The time of the last such call, and its devices.
    blind_call: Option<(Instant, Vec<String>)>,
}

impl Firewalld {
    /// Adds the devices to firewalld's runtime configuration, which is reset by every reload.
    pub async fn repair(&mut self, devices: &[String]) -> Result<(), FirewallError> {
        if devices.is_empty() || !may_be_running() {
            self.trusts_tunnel = false;
            return Ok(());
        }
        // There is no table if firewalld is stopped, or uses its iptables backend.
        let rules = run("nft", &["list", "table", "inet", "firewalld"]).await.ok();
        let is_listed = |device: &&String| rules.as_ref().is_some_and(|all| all.contains(*device));
        let missing: Vec<&String> = devices.iter().filter(|device| !is_listed(device)).collect();
        self.trusts_tunnel |= missing.len() < devices.len();
        let is_recent =
            |(at, known): &(Instant, Vec<String>)| at.elapsed() < BLIND_RETRY && known == devices;
        if missing.is_empty() || self.blind_call.as_ref().is_some_and(is_recent) {
            return Ok(());
        }
        self.blind_call = rules.is_none().then(|| (Instant::now(), devices.to_vec()));
        for device in missing {
            let change = format!("--change-interface={device}");
            match run("firewall-cmd", &["--zone=trusted", &change]).await {
                Ok(_) if rules.is_some() => info!(device, "added the tunnel to firewalld's zone"),
                Ok(_) => {}
                Err(error) if error.stderr_contains("not running") => {
                    self.trusts_tunnel = false;
                    return Ok(());
                }
                Err(error) => return Err(FirewallError::TrustDevice { change, source: error }),
            }
            self.trusts_tunnel = true;
        }
        Ok(())
    }
}
