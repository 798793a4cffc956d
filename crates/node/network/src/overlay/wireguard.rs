//! WireGuard device of the encrypted overlay. It uses the kernel module, and falls back to a
//! `wireguard-go` process that outlives the agent. `wg` configures both.

use std::io::{self, ErrorKind};
use std::path::PathBuf;

use quorate_fs_util::replace_file;
use quorate_netlink as netlink;
use quorate_netlink::{NetlinkError, links};
use quorate_node_fs::PRIVATE_FILE_MODE;
use quorate_objects::fnv;
use quorate_objects::pod_network::WIREGUARD_PORT;
use tracing::info;

use super::Remote;
use super::wireguard_state::{DeviceState, is_key};
use crate::WIREGUARD_PREFIX;
use crate::command::{CommandError, run, run_with};

/// Name of the private key file in the agent's data directory.
pub const KEY_FILE: &str = "wireguard.key";
/// Keepalive interval while encryption is being prepared. It triggers handshakes before there is
/// any traffic.
const KEEPALIVE_SECONDS: u32 = 25;
/// Keeps the command line of `wg set` short.
const PEERS_PER_COMMAND: usize = 500;

/// A failure to configure the WireGuard device.
#[derive(Debug, thiserror::Error)]
pub enum WireGuardError {
    #[error(transparent)]
    Netlink(#[from] NetlinkError),
    #[error(transparent)]
    Command(#[from] CommandError),
    #[error("the kernel's: {kernel}; wireguard-go: {source}")]
    Create { kernel: NetlinkError, source: CommandError },
    #[error("{path}: {source}")]
    KeyFile { path: PathBuf, source: io::Error },
}

pub fn cluster_prefix(cluster: &str) -> String {
    format!("{WIREGUARD_PREFIX}{:06x}", fnv(cluster.as_bytes()) & 0xff_ffff)
}

pub struct WireGuard {
    pub device: String,
    key_file: PathBuf,
    /// The private and the public key.
    keys: Option<(String, String)>,
}

impl WireGuard {
    pub fn new(cluster: &str, node: &str, key_file: PathBuf) -> Self {
        let device = format!("{}{:05x}", cluster_prefix(cluster), fnv(node.as_bytes()) & 0xf_ffff);
        Self { device, key_file, keys: None }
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
    ) -> Result<(u32, Vec<String>), WireGuardError> {
        let private = self.private_key().await?;
        if netlink::link_index(&self.device).is_none() {
            self.create().await?;
        }
        let index = links::ensure_up(&self.device, mtu).await?.index;
        // Only differences are set. `wg syncconf` makes wireguard-go reopen its socket, which loses
        // packets.
        let state = DeviceState::parse(&run("wg", &["show", &self.device, "dump"]).await?);
        if state.private_key != private {
            let set = ["set", &self.device, "private-key", "/proc/self/fd/0"];
            run_with("wg", &set, &private).await?;
        }
        let port = WIREGUARD_PORT.to_string();
        if state.port != port {
            run("wg", &["set", &self.device, "listen-port", &port]).await?;
        }
        let changes = state.peer_changes(remotes, if keepalive { KEEPALIVE_SECONDS } else { 0 });
        for peers in changes.chunks(PEERS_PER_COMMAND) {
            let words = peers.iter().flatten().map(String::as_str);
            run("wg", &Vec::from_iter(["set", &self.device].into_iter().chain(words))).await?;
        }
        let waiting = remotes.iter().filter(|one| !state.has_handshake(&one.public_key));
        Ok((index, waiting.map(|remote| remote.node.clone()).collect()))
    }

    /// Deletes the device, which also ends its `wireguard-go`.
    pub async fn remove(&mut self) -> Result<(), WireGuardError> {
        self.keys = None;
        match netlink::link_index(&self.device) {
            Some(link) => Ok(netlink::delete_link(link).await?),
            None => Ok(()),
        }
    }

    async fn create(&self) -> Result<(), WireGuardError> {
        let added = links::add_wireguard(&self.device).await;
        let in_kernel = added.is_ok();
        if let Err(kernel) = added {
            let started = run("wireguard-go", &[&self.device]).await;
            started.map_err(|source| WireGuardError::Create { kernel, source })?;
        }
        info!(device = self.device, kernel = in_kernel, "created WireGuard device");
        Ok(())
    }

    /// Loads the private key, generating one if needed.
    async fn private_key(&mut self) -> Result<String, WireGuardError> {
        if let Some((private, _)) = &self.keys {
            return Ok(private.clone());
        }
        let failed = |source| WireGuardError::KeyFile { path: self.key_file.clone(), source };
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
}
