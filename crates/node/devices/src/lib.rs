// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

mod allocation;
mod client;
mod edits;
mod error;
mod plugin;
mod registration;
mod report;
mod socket;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use parking_lot::Mutex;
use quorate_objects::node;
use quorate_proto::device_plugin::Choice;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use allocation::{Candidates, Reservations};
pub use allocation::{Start, wanted};
use client::Client;
pub use edits::Edits;
pub use error::{CallError, DeviceError};
use plugin::{Health, NOT_REGISTERED, Plugin, State};
pub use report::{Report, Supply, advertise};
pub use socket::clean_up;

/// Also limits how often a flapping device rewrites the Node.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Of one resource in one container, whose label lists them.
const MAX_DEVICES: usize = 4096;

type Source = (Arc<Client>, Arc<Health>);

#[derive(Default)]
struct Resources {
    plugins: BTreeMap<String, Plugin>,
    /// Those whose conditions the Node had when it was last seen.
    recorded: BTreeSet<String>,
    /// All resources that it had then, with or without a plugin.
    advertised: BTreeSet<String>,
    /// The reported ones that it lacked then.
    missing: BTreeSet<String>,
}

/// The device plugins of a node.
pub struct DevicePlugins {
    directory: PathBuf,
    /// Why no plugin can register.
    socket_error: Mutex<Option<String>>,
    resources: Mutex<Resources>,
    reservations: Mutex<Reservations>,
    report: watch::Sender<Report>,
}

impl DevicePlugins {
    /// Serves plugins below the kubelet directory until `cancel`.
    pub fn start(kubelet_dir: &Path, cancel: &CancellationToken) -> Arc<Self> {
        let plugins = Arc::new(Self::new(kubelet_dir));
        // Task "device plugin registration": retries, and no plugin can register meanwhile.
        let serve = Box::pin(registration::serve(Arc::clone(&plugins)));
        tokio::spawn(cancel.clone().run_until_cancelled_owned(serve));
        let reporter = Arc::clone(&plugins);
        // Task "device report": cannot fail.
        tokio::spawn(cancel.clone().run_until_cancelled_owned(async move {
            loop {
                reporter.publish();
                tokio::time::sleep(REPORT_INTERVAL).await;
            }
        }));
        plugins
    }

    fn new(kubelet_dir: &Path) -> Self {
        Self {
            directory: kubelet_dir.join(socket::DIRECTORY),
            socket_error: Mutex::default(),
            resources: Mutex::default(),
            reservations: Mutex::default(),
            report: watch::Sender::default(),
        }
    }

    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Report> {
        let mut receiver = self.report.subscribe();
        receiver.mark_changed();
        receiver
    }

    /// Learns from the Node which resources belong to plugins, and forgets an absent plugin whose
    /// resource an operator has removed. Call it before pods start.
    ///
    /// Returns whether the report must be sent again, because the Node has come to lack a part of it.
    /// That is true once for each loss, so a master that drops the part causes no write loop.
    pub fn observe(&self, object: &Node) -> bool {
        self.learn(object);
        // At once, so that a forgotten plugin that returns changes the report.
        self.publish();
        let now = report::missing(&self.report.borrow(), object);
        let mut resources = self.resources.lock();
        let is_new = !now.is_subset(&resources.missing);
        resources.missing = now;
        is_new
    }

    fn learn(&self, object: &Node) {
        let now: BTreeSet<String> = node::device_resources(object).map(str::to_owned).collect();
        let mut resources = self.resources.lock();
        let Resources { plugins, recorded, advertised, .. } = &mut *resources;
        let lists = object.status.iter().flat_map(|status| [&status.capacity, &status.allocatable]);
        *advertised = lists.flatten().flat_map(BTreeMap::keys).cloned().collect();
        plugins.retain(|name, plugin| {
            let removed = recorded.contains(name) && !now.contains(name);
            !removed || matches!(plugin.state(), State::Connected { .. })
        });
        for name in &now {
            plugins.entry(name.clone()).or_insert_with(Plugin::expected);
        }
        *recorded = now;
    }

    fn state_of(&self, plugin: &Plugin) -> State {
        match (plugin.state(), self.socket_error.lock().clone()) {
            (State::Absent { since, .. }, Some(why)) => State::Absent { since, why },
            (state, _) => state,
        }
    }

    fn publish(&self) {
        let resources = self.resources.lock();
        let plugins = resources.plugins.iter();
        let mut now: Report =
            plugins.map(|(name, one)| (name.clone(), Supply::of(self.state_of(one)))).collect();
        for (name, supply) in &mut now {
            // Masters drop the condition of a resource without a capacity, which would hide a
            // plugin that has never listed its devices.
            if supply.status == "False" && !resources.recorded.contains(name) {
                supply.capacity.get_or_insert(0);
            }
        }
        if *self.report.borrow() != now {
            self.report.send_replace(now);
        }
    }

    /// The plugin of a resource and its devices; `None` if the resource has no plugin.
    fn source(&self, start: &Start<'_>, name: &str) -> Result<Option<Source>, DeviceError> {
        let resource = name.to_owned();
        let resources = self.resources.lock();
        match resources.plugins.get(name).map(|one| self.state_of(one)) {
            Some(State::Connected { client, devices }) => Ok(Some((client, devices))),
            Some(State::Absent { why, .. }) => Err(DeviceError::Unavailable { resource, why }),
            None if start.has_had(name) => {
                Err(DeviceError::Unavailable { resource, why: NOT_REGISTERED.into() })
            }
            None if start.is_restart() || resources.advertised.contains(name) => Ok(None),
            None => Err(DeviceError::Missing { resource }),
        }
    }

    /// Checks that a container's devices are there, without reserving them or calling a plugin.
    ///
    /// # Errors
    /// If the container must not start yet.
    pub fn check(&self, start: &Start<'_>) -> Result<(), DeviceError> {
        for (name, count) in wanted(start.container) {
            let Some((_, devices)) = self.source(start, name)? else { continue };
            let candidates = self.reservations.lock().candidates(start, name, &devices);
            let free = candidates.kept.len() + candidates.free.len();
            if free < count {
                return Err(DeviceError::TooFew { resource: name.to_owned(), wanted: count, free });
            }
        }
        Ok(())
    }

    /// Reserves a container's devices, and has their plugins prepare them. The node's other
    /// resources are only counted, by the scheduler.
    ///
    /// # Errors
    /// If the container must not start yet.
    pub async fn allocate(&self, start: &Start<'_>, has_cdi: bool) -> Result<Edits, DeviceError> {
        let mut edits = Edits::default();
        for (name, count) in wanted(start.container) {
            let resource = name.to_owned();
            let Some((client, devices)) = self.source(start, name)? else { continue };
            if count > MAX_DEVICES {
                return Err(DeviceError::TooMany { resource, limit: MAX_DEVICES });
            }
            let candidates = self.reservations.lock().candidates(start, name, &devices);
            let preferred = preference(&client, candidates, count).await;
            let ids =
                self.reservations.lock().reserve(start, (name, count), &devices, &preferred)?;
            let answer = client.allocate(ids.clone()).await;
            let answer = answer.map_err(|source| DeviceError::Call { resource, source })?;
            edits.add(name, ids, answer, has_cdi)?;
        }
        Ok(edits)
    }

    /// Frees the devices of a pod whose containers have stopped for good.
    pub fn release(&self, uid: &str) {
        self.reservations.lock().release(uid);
    }
}

/// Asks the plugin if there is a choice. Its answer is only advice, so a failure stops no container.
async fn preference(client: &Client, candidates: Candidates, count: usize) -> BTreeSet<String> {
    let Candidates { kept, free } = candidates;
    if kept.len() >= count || kept.len() + free.len() <= count {
        return BTreeSet::new();
    }
    let available = [kept.clone(), free].concat();
    let count = i32::try_from(count).unwrap_or(i32::MAX);
    let answer = client.preferred(Choice { available, required: kept, count }).await;
    let answer = answer.inspect_err(|error| warn!(%error, "failed to get preferred devices"));
    answer.unwrap_or_default().into_iter().collect()
}

#[cfg(test)]
#[path = "devices_test.rs"]
mod tests;
