//! The state of one resource's plugin, and the task that follows its list of devices.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_net_util::Backoff;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::warn;

use crate::client::Client;
use crate::error::CallError;

const RETRY: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
/// A hung plugin keeps its stream open, and Go's servers close a connection that is pinged. So the
/// plugin is called instead.
const PROBE_INTERVAL: Duration = Duration::from_secs(30);
const HEALTHY: &str = "Healthy";
pub(crate) const NOT_REGISTERED: &str = "it has not registered; check that it runs on this node";

/// Whether each device is healthy, by ID.
pub(crate) type Health = BTreeMap<String, bool>;

#[derive(Clone)]
pub(crate) enum State {
    Connected { client: Arc<Client>, devices: Arc<Health> },
    Absent { since: Instant, why: String },
}

impl State {
    fn absent(why: &str) -> Self {
        Self::Absent { since: Instant::now(), why: why.to_owned() }
    }
}

pub(crate) struct Plugin {
    state: watch::Receiver<State>,
    _task: Option<DropGuard>,
}

impl Plugin {
    /// A plugin that is known only from the Node.
    pub fn expected() -> Self {
        Self { state: watch::channel(State::absent(NOT_REGISTERED)).1, _task: None }
    }

    /// Follows the plugin at the socket `name` until `stop`, or until the result is dropped.
    pub fn follow(directory: PathBuf, name: String, stop: &CancellationToken) -> Self {
        let (sender, state) = watch::channel(State::absent("it has not listed its devices"));
        let stop = stop.child_token();
        let task = stop.clone().drop_guard();
        // Task "device plugin watcher": while it fails, the resource has no devices.
        tokio::spawn(async move {
            stop.run_until_cancelled(Box::pin(reconnect(&directory, &name, &sender))).await;
            sender.send_replace(State::absent(NOT_REGISTERED));
        });
        Self { state, _task: Some(task) }
    }

    pub fn state(&self) -> State {
        self.state.borrow().clone()
    }
}

async fn reconnect(directory: &Path, name: &str, state: &watch::Sender<State>) {
    let mut backoff = RETRY;
    loop {
        let Err(error) = list(directory, name, state).await;
        let why = format!("{error}; check that it runs, and see its log");
        let since = match &*state.borrow() {
            State::Absent { since, .. } => *since,
            State::Connected { .. } => {
                warn!(socket = name, %error, "lost device plugin; reconnecting");
                Instant::now()
            }
        };
        state.send_replace(State::Absent { since, why });
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

async fn list(
    directory: &Path,
    name: &str,
    state: &watch::Sender<State>,
) -> Result<Infallible, CallError> {
    let client = Arc::new(Client::connect(directory, name).await?);
    let mut lists = client.watch().await?;
    let ended = |why: &str| CallError { method: "ListAndWatch", message: why.to_owned() };
    loop {
        let Ok(next) = tokio::time::timeout(PROBE_INTERVAL, lists.message()).await else {
            client.options().await?;
            continue;
        };
        let list = next.map_err(|status| ended(status.message()))?;
        let listed = list.ok_or_else(|| ended("the stream has ended"))?.devices;
        let devices = listed.into_iter().map(|device| (device.id, device.health == HEALTHY));
        let (client, devices) = (Arc::clone(&client), Arc::new(devices.collect::<Health>()));
        state.send_replace(State::Connected { client, devices });
    }
}
