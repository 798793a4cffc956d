//! The setting `ipv6.api`: keeps this master's IPv6 ports, and their addresses in its certificate, in
//! line with the ClusterConfig.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_admin::credentials::Credentials;
use quorate_health::Subject;
use quorate_health::control_plane::codes::API_IPV6_NOT_SERVED;
use quorate_monitor::Monitor;
use quorate_objects::own::cluster_config::{self, ClusterConfig};
use quorate_registry::Registry;
use quorate_serve::connections::{Accepted, Ipv6Listeners};
use tokio::sync::mpsc;

/// How often the setting and the machine's addresses are read, and a taken port is tried again.
const INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Ipv6Api {
    pub master: String,
    pub registry: Registry,
    pub monitor: Arc<Monitor>,
    pub credentials: Option<Arc<Credentials>>,
}

impl Ipv6Api {
    /// Dropping the future closes the ports.
    pub(crate) async fn run(self, listen: SocketAddr, accepted: mpsc::Sender<Accepted>) {
        // Such a master serves IPv6 anyway.
        let SocketAddr::V4(listen) = listen else { return };
        let mut listeners = Ipv6Listeners::new(listen, accepted);
        let mut is_on = false;
        loop {
            // A deleted object comes back with its settings.
            is_on = self.setting().unwrap_or(is_on);
            let problem = if is_on {
                listeners.open().err()
            } else {
                listeners.close();
                None
            };
            let finding = problem.map(|problem| {
                let cause = format!("master {} does not serve IPv6: {problem}", self.master);
                API_IPV6_NOT_SERVED.finding(Subject::master(&self.master), cause)
            });
            self.monitor.set_own_findings("ipv6", Vec::from_iter(finding));
            if let Some(credentials) = &self.credentials {
                credentials.set_ipv6_addresses(listeners.addresses().collect());
            }
            quorate_host::tick(INTERVAL).await;
        }
    }

    fn setting(&self) -> Option<bool> {
        let config = self.registry.cache().get(&cluster_config::KIND, "", cluster_config::NAME)?;
        Some(config.typed::<ClusterConfig>().ok()?.spec.ipv6.is_some_and(|ipv6| ipv6.api))
    }
}
