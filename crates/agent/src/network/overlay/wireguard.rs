//! WireGuard device of the encrypted overlay. It uses the kernel module, and falls back to a
//! `wireguard-go` process that outlives the agent. `wg` configures both.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::io::ErrorKind;
use std::path::PathBuf;

use quorate_fs_util::replace_file;
use quorate_objects::fnv;
use quorate_objects::pod_network::WIREGUARD_PORT;
use tracing::info;

use super::Remote;
use crate::data_dir::PRIVATE_FILE_MODE;
use crate::network::command::{run, run_with};
use crate::network::{links, netlink};

/// Name of the private key file in the agent's data directory.
pub const KEY_FILE: &str = "wireguard.key";
/// Name prefix of all WireGuard devices.
pub const DEVICE_PREFIX: &str = "qr-w";
/// Keepalive interval while encryption is being prepared. It triggers handshakes before there is
/// any traffic.
const KEEPALIVE_SECONDS: u32 = 25;

/// Name prefix of one cluster's WireGuard devices.
pub fn cluster_prefix(cluster: &str) -> String {
    format!("{DEVICE_PREFIX}{:06x}", fnv(cluster.as_bytes()) & 0xff_ffff)
}

/// Whether `text` is 32 bytes in base64. `wg` would refuse the whole configuration for one bad key.
fn is_key(text: &str) -> bool {
    let is_digit = |byte: &u8| byte.is_ascii_alphanumeric() || b"+/".contains(byte);
    matches!(text.as_bytes(), [digits @ .., last, b'=']
        if digits.len() == 42 && digits.iter().all(is_digit) && b"AEIMQUYcgkosw048".contains(last))
}

/// A node's WireGuard device.
pub struct WireGuard {
    pub device: String,
    key_file: PathBuf,
    /// The private and the public key.
    keys: Option<(String, String)>,
    /// The device's index and the last applied configuration.
    applied: Option<(u32, String)>,
}

impl WireGuard {
    pub fn new(cluster: &str, node: &str, key_file: PathBuf) -> Self {
        let device = format!("{}{:05x}", cluster_prefix(cluster), fnv(node.as_bytes()) & 0xf_ffff);
        Self { device, key_file, keys: None, applied: None }
    }

    pub fn public_key(&self) -> Option<String> {
        self.keys.as_ref().map(|(_, public)| public.clone())
    }

    /// Configures the device with exactly these peers. Returns its index, and the nodes that have
    /// not completed a handshake.
    pub async fn sync(
        &mut self,
        remotes: &[Remote],
        mtu: u32,
        keepalive: bool,
    ) -> Result<(u32, Vec<String>), String> {
        let private = self.private_key().await?;
        if netlink::link_index(&self.device).is_none() {
            self.create().await?;
        }
        let index = links::ensure_up(&self.device, mtu).await?.index;
        let wanted = (index, configuration(&private, remotes, keepalive));
        let handshakes = self.handshakes().await?;
        let keys: BTreeSet<&String> =
            remotes.iter().map(|remote| &remote.public_key).filter(|key| is_key(key)).collect();
        if self.applied.as_ref() != Some(&wanted) || !handshakes.keys().eq(keys) {
            // Unlike `setconf`, `syncconf` keeps the sessions of unchanged peers.
            run_with("wg", &["syncconf", &self.device, "/proc/self/fd/0"], &wanted.1).await?;
            self.applied = Some(wanted);
        }
        let waiting = remotes.iter().filter(|one| handshakes.get(&one.public_key) != Some(&true));
        Ok((index, waiting.map(|remote| remote.node.clone()).collect()))
    }

    /// Deletes the device, which also ends its `wireguard-go`.
    pub async fn remove(&mut self) -> Result<(), String> {
        (self.keys, self.applied) = (None, None);
        match netlink::link_index(&self.device) {
            Some(link) => netlink::delete_link(link).await,
            None => Ok(()),
        }
    }

    async fn create(&self) -> Result<(), String> {
        let in_kernel = links::add_wireguard(&self.device).await;
        if let Err(kernel) = &in_kernel {
            let started = run("wireguard-go", &[&self.device]).await;
            started.map_err(|error| format!("the kernel's: {kernel}; wireguard-go: {error}"))?;
        }
        info!(device = self.device, kernel = in_kernel.is_ok(), "created WireGuard device");
        Ok(())
    }

    /// Loads the private key, generating one if needed.
    async fn private_key(&mut self) -> Result<String, String> {
        if let Some((private, _)) = &self.keys {
            return Ok(private.clone());
        }
        let failed = |error| format!("{}: {error}", self.key_file.display());
        let stored = match std::fs::read(&self.key_file) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(failed(error)),
            stored => String::from_utf8_lossy(&stored.unwrap_or_default()).trim().to_owned(),
        };
        // Nothing depends on a particular key, so a damaged one is replaced.
        let private = if is_key(&stored) { stored } else { run("wg", &["genkey"]).await? };
        let public = run_with("wg", &["pubkey"], &private).await?;
        if std::fs::read(&self.key_file).ok().as_deref() != Some(private.as_bytes()) {
            replace_file(&self.key_file, private.as_bytes(), PRIVATE_FILE_MODE).map_err(failed)?;
        }
        self.keys = Some((private.clone(), public));
        Ok(private)
    }

    /// The device's peers by key, and whether each has completed a handshake.
    async fn handshakes(&self) -> Result<BTreeMap<String, bool>, String> {
        let text = run("wg", &["show", &self.device, "latest-handshakes"]).await?;
        let lines = text.lines().filter_map(|line| line.split_once('\t'));
        Ok(lines.map(|(key, time)| (key.to_owned(), time != "0")).collect())
    }
}

fn configuration(private_key: &str, remotes: &[Remote], keepalive: bool) -> String {
    let mut text =
        format!("[Interface]\nPrivateKey = {private_key}\nListenPort = {WIREGUARD_PORT}\n");
    let seconds = if keepalive { KEEPALIVE_SECONDS } else { 0 };
    for Remote { public_key, address, cidr, .. } in remotes {
        if is_key(public_key) {
            // Writing to a String cannot fail.
            let _ = writeln!(
                text,
                "[Peer]\nPublicKey = {public_key}\nEndpoint = {address}:{WIREGUARD_PORT}\n\
                 AllowedIPs = {cidr}\nPersistentKeepalive = {seconds}"
            );
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_key_skips_only_that_peer() -> Result<(), Box<dyn std::error::Error>> {
        let (address, cidr) = ("192.0.2.2".parse()?, "10.144.2.0/24".parse()?);
        let good = format!("{}=", "A".repeat(43));
        let keys = [&good, "", &format!("{}=", "B".repeat(43)), &format!("{good}\n[Peer]")];
        let remotes =
            keys.map(|key| Remote { node: "n".into(), address, cidr, public_key: key.into() });
        let text = configuration("private", &remotes, false);
        assert_eq!(text.matches("[Peer]").count(), 1, "{text}");
        assert!(text.contains("192.0.2.2:7202\nAllowedIPs = 10.144.2.0/24\n"), "{text}");
        Ok(())
    }
}
