//! Host repair: restores the host settings that pods need outside the agent's own nftables tables.
//! Firewalls, network managers and operators can undo these settings at any time.

mod firewalld;
pub mod iptables;
pub mod mtu;
pub mod sysctl;

use std::net::IpAddr;
use std::sync::Arc;

use quorate_netlink as netlink;
use quorate_netlink::{NetlinkError, links};
use quorate_objects::net::Ipv4Net;
use quorate_runtime::Runtime;
use tokio::sync::watch;
use tracing::{debug, info, warn};

use self::firewalld::Firewalld;
use self::iptables::Iptables;
use super::bridge::NetworkState;
use super::{RESYNC_INTERVAL, WIREGUARD_PREFIX, publish};
use crate::command::CommandError;

#[derive(Debug, thiserror::Error)]
pub enum FirewallError {
    #[error(transparent)]
    Command(#[from] CommandError),
    #[error("firewall-cmd --zone=trusted {change}: {source}")]
    TrustDevice { change: String, source: CommandError },
    #[error("iptables -t {table} -I {chain} {rule}: {source}")]
    AddRule { table: &'static str, chain: &'static str, rule: &'static str, source: CommandError },
}

/// Host facts that other network components depend on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HostState {
    /// The pods' MTU; `None` until it is known.
    pub mtu: Option<u32>,
    /// Whether firewalld trusts the overlay, which exposes all of the machine's ports to it.
    pub trusted_tunnel: bool,
    /// Whether the WireGuard device exists, and firewalld, if it runs, has been told about it.
    pub admits_wireguard: bool,
}

/// The repair task's inputs and outputs.
pub struct Host {
    /// The node's address on one of the machine's interfaces.
    pub address: IpAddr,
    /// The value of `--mtu`.
    pub fixed_mtu: Option<u32>,
    pub bridge: String,
    pub runtime: Arc<dyn Runtime>,
    pub cidr: watch::Receiver<Option<String>>,
    pub network: watch::Receiver<NetworkState>,
    /// Changes when a tunnel device is created.
    pub tunnels: watch::Receiver<Vec<String>>,
    pub state: watch::Sender<HostState>,
}

impl Host {
    /// Repairs the host periodically. Unrepaired problems surface in the network check.
    pub async fn run(mut self) {
        let (mut iptables, mut firewalld) = (Iptables::default(), Firewalld::default());
        let (mut pods_have, mut logged) = (None, None);
        if let Some(fixed) = self.fixed_mtu {
            mtu::warn_if_too_large(fixed, self.address).await;
        }
        loop {
            let mtu = self.mtu().await;
            self.state.send_if_modified(|state| std::mem::replace(&mut state.mtu, mtu) != mtu);
            sysctl::repair();
            let devices = netlink::existing_links(&self.tunnels.borrow_and_update());
            let (rules, zone) =
                (iptables.repair(&*self.runtime).await, firewalld.repair(&devices).await);
            let admits_wireguard =
                zone.is_ok() && devices.iter().any(|device| device.starts_with(WIREGUARD_PREFIX));
            let result = rules.and(zone).map_err(|error| error.to_string());
            let trusted_tunnel = firewalld.trusts_tunnel;
            publish(&self.state, HostState { mtu, trusted_tunnel, admits_wireguard });
            if let Some(error) = result.as_ref().err().filter(|e| logged.as_ref() != Some(*e)) {
                warn!(%error, "failed to admit pod traffic in the firewall; it may be dropped");
            }
            logged = result.err();
            let is_ready = *self.network.borrow_and_update() == NetworkState::Ready;
            if let Some(mtu) = mtu.filter(|_| is_ready) {
                if let Err(error) = self.repair_bridge(mtu).await {
                    debug!(%error, bridge = self.bridge, "failed to configure the pod bridge");
                }
                if pods_have != Some(mtu)
                    && let Ok(records) = self.runtime.list(None).await
                {
                    info!(mtu, "set the pods' MTU");
                    mtu::apply(&records, &self.bridge, mtu).await;
                    pods_have = Some(mtu);
                }
            }
            tokio::select! {
                () = tokio::time::sleep(RESYNC_INTERVAL) => {}
                Ok(()) = self.network.changed() => {}
                Ok(()) = self.tunnels.changed() => {}
            }
        }
    }

    /// The configured or detected pod MTU. If detection fails, returns the previous value.
    async fn mtu(&self) -> Option<u32> {
        if self.fixed_mtu.is_some() {
            return self.fixed_mtu;
        }
        let detected = mtu::detect(self.address).await;
        let detected = detected.inspect_err(|error| debug!(%error, "failed to read the MTU"));
        detected.ok().or(self.state.borrow().mtu)
    }

    async fn repair_bridge(&self, mtu: u32) -> Result<(), NetlinkError> {
        let link = links::ensure_up(&self.bridge, mtu).await?;
        let cidr = self.cidr.borrow().as_deref().and_then(|cidr| cidr.parse::<Ipv4Net>().ok());
        match cidr.and_then(|cidr| Some((cidr.nth(1)?, cidr.prefix()))) {
            Some((gateway, prefix)) if netlink::interface_with(gateway.into()).is_none() => {
                links::add_address(link.index, gateway, prefix).await
            }
            _ => Ok(()),
        }
    }
}
