//! Network manager: starts the pod bridge, DNS server, VXLAN overlay and Service load
//! balancing, sends them updated assignments, and exposes their errors to the agent's main loop.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddrV4};
use std::sync::Arc;

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::bridge::{self, NetworkState};
use super::dns::{self, zone, zone::Zone};
use super::overlay::Overlay;
use super::proxy::Proxy;
use super::services::table::{self, LocalNode, Table};
use super::services::{Services, table_name};
use crate::assignments::{Change, NodeRoutes, SharedAssignments};
use crate::runtime::Runtime;

/// The node's network. On a hollow node nothing is started and no error is ever reported.
pub struct NetworkManager {
    node: String,
    address: IpAddr,
    /// The masters that the agent has sessions with.
    masters: BTreeSet<SocketAddrV4>,
    cidr: watch::Sender<Option<String>>,
    table: watch::Sender<Option<Table>>,
    zone: watch::Sender<Arc<Zone>>,
    routes: watch::Sender<NodeRoutes>,
    /// Do pods have a network?
    pub state: watch::Receiver<NetworkState>,
    /// Addresses of services that are not served.
    pub problems: watch::Receiver<Vec<String>>,
    /// Why pods of other machines cannot be reached.
    pub cut_off: watch::Receiver<Option<String>>,
}

impl NetworkManager {
    /// Starts all parts, if there `is` a network. The proxy, whose end is to be awaited, ends with
    /// `serving`, all others with `cancel`.
    pub fn start(
        is: bool,
        cluster: &str,
        node: &str,
        address: IpAddr,
        runtime: &Arc<dyn Runtime>,
        cancel: &CancellationToken,
        serving: CancellationToken,
    ) -> (Self, Option<JoinHandle<()>>) {
        let (cidr, range) = watch::channel(None);
        let waiting = || NetworkState::NotReady("the node has no pod CIDR yet".into());
        let (ready, state) = watch::channel(if is { waiting() } else { NetworkState::Ready });
        let (table, frontends) = watch::channel(None);
        let (zone, names) = watch::channel(Arc::default());
        let (routes, others) = watch::channel(NodeRoutes::new());
        let (unserved, problems) = watch::channel(Vec::new());
        let (unreached, cut_off) = watch::channel(None);
        let proxy = is.then(|| {
            // Answers pods' questions; nothing but the agent's end ends it.
            tokio::spawn(dns::run(range.clone(), names, cancel.clone()));
            let overlay = Overlay {
                own: address,
                range: range.clone(),
                network: state.clone(),
                routes: others,
                problem: unreached,
            };
            // Leads packets to other machines; what fails is tried again.
            tokio::spawn(overlay.run(cancel.clone()));
            bridge::maintain(Arc::clone(runtime), range.clone(), ready, cancel.clone());
            let (proxy_table, listeners) = watch::channel(Default::default());
            let (unbound, proxy_problems) = watch::channel(Vec::new());
            let services = Services {
                table_name: table_name(cluster, node),
                node_address: address,
                pod_cidr: range,
                table: frontends,
                proxy_table,
                proxy_problems,
                problems: unserved,
            };
            // Programs the kernel; what fails is retried.
            tokio::spawn(services.run(serving.clone()));
            let proxy = Proxy::new(cluster, listeners, unbound);
            // Serves services; its last act is to remove routes, so its end is awaited.
            tokio::spawn(proxy.run(serving))
        });
        let (node, masters) = (node.to_owned(), BTreeSet::new());
        (
            Self { node, address, masters, cidr, table, zone, routes, state, problems, cut_off },
            proxy,
        )
    }

    /// Notes the URLs of the masters that the agent has sessions with.
    pub fn set_masters<'a>(
        &mut self,
        urls: impl Iterator<Item = &'a str>,
        shared: &SharedAssignments,
    ) {
        let parse = |url: &str| url.split_once("://")?.1.trim_end_matches('/').parse().ok();
        let masters = urls.filter_map(parse).collect();
        if std::mem::replace(&mut self.masters, masters) != self.masters {
            self.update_services(shared);
        }
    }

    fn update_services(&self, shared: &SharedAssignments) {
        // A hollow node serves nothing.
        if self.table.is_closed() {
            return;
        }
        let (services, slices) = {
            let all = shared.read();
            (all.services(), all.slices())
        };
        let mut table =
            table::build(&services, &slices, LocalNode { name: &self.node, address: self.address });
        table::prefer_connected_masters(&mut table, &self.masters);
        self.table.send_replace(Some(table));
    }

    /// Sends each component the part of a change that affects it.
    pub fn apply_change(&self, change: &Change, shared: &SharedAssignments) {
        if change.services {
            let (services, slices) = {
                let all = shared.read();
                (all.services(), all.slices())
            };
            self.zone.send_replace(Arc::new(zone::build(&services, &slices)));
            self.update_services(shared);
        }
        if change.routes {
            self.routes.send_replace(shared.read().routes());
        }
        if change.node {
            let cidr = shared.read().pod_cidr();
            self.cidr.send_if_modified(|present| {
                let changed = *present != cidr;
                *present = cidr;
                changed
            });
        }
    }
}
