//! Volume identity checks: no pod starts on a volume that is missing or stale.
//!
//! A volume is created only after the leader has confirmed that it is unused. It is then marked, and
//! the leader records the mark, before a container gets it. Later checks need no master.

mod pin;
pub mod seed;
mod site;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use quorate_node_fs::mark::Verdict;
use quorate_objects::volume_identity::{self, Cause, Identity, Loss};
use quorate_objects::{pod, storage};
use quorate_proto::v1;
use quorate_proto::v1::nodes_client::NodesClient;
use quorate_resources::reservation::NoSpace;
use quorate_runtime::RuntimeError;
use tokio::time::{sleep, timeout};
use tracing::debug;

use self::pin::Pin;
use self::site::Site;
use super::error::VolumeError;
use super::paths::uid_of;
use crate::pods::context::Context;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long anybody else waits for a check that is in progress.
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);
const SURVEY_INTERVAL: Duration = Duration::from_secs(30);
const LEADER_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A subdirectory is checked once in so many surveys, because that takes a container.
const SUBDIRECTORY_ROUNDS: u32 = 20;
const CONCURRENT_CHECKS: usize = 4;

/// Why a volume cannot be used now.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error(
        "{loss}; bring the data back, run `quorate volume restore {claim}`, or go on without it with \
         `quorate volume accept-loss {claim}`"
    )]
    Lost { loss: Loss, claim: String },
    #[error(
        "its data is on node {0}; give the PV that nodeAffinity and delete this pod, or recreate the \
         PV to start empty"
    )]
    Elsewhere(String),
    #[error("waiting for the leader to record its identity: {0}")]
    Unrecorded(String),
    #[error("waiting for the leader to send the latest version of its PV")]
    Outdated,
    #[error("its data is being copied or checked, or its file system does not respond")]
    Busy,
    #[error("no pod has mounted {0} writable on this node yet; start the service that does")]
    Unclaimed(String),
    #[error("{0} is not a directory, so it cannot be backed up; mount its directory instead")]
    NotDirectory(String),
    #[error("the container {0} uses the directory; stop it")]
    InUse(String),
    #[error(
        "it has the files of another project's pin; delete that PVC to replace them, or this \
         project's to keep them"
    )]
    OtherPin,
    #[error("the pod runs on {0} without its restored files; restart it, or undo the restore")]
    NotInstalled(String),
    #[error("failed to install the restored data in {path}: {source}")]
    Install { path: String, source: Box<Self> },
    #[error(transparent)]
    HostPath(VolumeError),
    #[error(transparent)]
    Volume(#[from] VolumeError),
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
    #[error(transparent)]
    NoSpace(#[from] NoSpace),
    #[error(transparent)]
    Io(#[from] io::Error),
}

type Result<T> = std::result::Result<T, IdentityError>;

/// What a volume is checked for.
pub(super) enum Purpose {
    /// A container of this pod is about to start.
    Start(Arc<Pod>),
    /// The agent is about to read or fill it through this pod.
    Access(Arc<Pod>),
    Survey,
}

impl Purpose {
    fn pod(&self) -> Option<&Pod> {
        match self {
            Self::Start(pod) | Self::Access(pod) => Some(&**pod),
            Self::Survey => None,
        }
    }
}

fn is_enabled(context: &Context) -> bool {
    context.identities.leader.is_some() && context.runtime.runs_processes()
}

/// Checks that this node has a PV's data, and creates the volume at its first use. Returns the pinned
/// directory, if the data is there.
pub(super) async fn check(
    context: &Arc<Context>,
    volume: &PersistentVolume,
    purpose: Purpose,
) -> Result<Option<PathBuf>> {
    if !is_enabled(context) {
        return Ok(None);
    }
    let lock = context.identities.lock_of(claim_of(volume)).lock_owned();
    let guard = timeout(CHECK_TIMEOUT, lock).await.map_err(|_| IdentityError::Busy)?;
    let name = volume.metadata.name.as_deref().unwrap_or_default();
    let latest = context.lookup().volume(name);
    let subject = Subject::new(context, latest.ok_or(IdentityError::Outdated)?);
    // The task keeps the lock if its caller gives up, so a hung file system takes one thread.
    let task = tokio::spawn(async move {
        let _guard = guard;
        if let Some(pin) = Pin::of(&subject, &purpose) {
            return Box::pin(pin.check(&purpose)).await;
        }
        Box::pin(subject.check_own(&purpose)).await.map(|()| None)
    });
    task.await.map_err(io::Error::other)?
}

/// Checks all of the node's volumes, used or not, from the first assignments on.
pub async fn survey(context: Arc<Context>) {
    if !is_enabled(&context) {
        return;
    }
    while !context.objects.read().is_confirmed() {
        sleep(LEADER_POLL_INTERVAL).await;
    }
    for round in (0..SUBDIRECTORY_ROUNDS).cycle() {
        let mut volumes = context.objects.read().volumes();
        volumes.retain(|volume| {
            volume_identity::data_node(volume).is_none_or(|node| node == context.node_name)
                && storage::data_to_remove(volume).is_none()
                && (round == 0 || storage::subdirectory_of(volume).is_none())
        });
        let checks: Vec<_> =
            volumes.into_iter().map(|volume| survey_one(Arc::clone(&context), volume)).collect();
        futures::stream::iter(checks).buffer_unordered(CONCURRENT_CHECKS).collect::<()>().await;
        sleep(SURVEY_INTERVAL).await;
    }
}

async fn survey_one(context: Arc<Context>, volume: Arc<PersistentVolume>) {
    let checked = timeout(CHECK_TIMEOUT, check(&context, &volume, Purpose::Survey)).await;
    if let Err(error) = checked.unwrap_or(Err(IdentityError::Busy)) {
        debug!(volume = ?volume.metadata.name, %error, "failed to verify volume");
    }
}

/// A PV that is being checked.
struct Subject {
    context: Arc<Context>,
    volume: Arc<PersistentVolume>,
    /// As the assignments have it.
    identity: Identity,
}

impl Subject {
    fn new(context: &Arc<Context>, volume: Arc<PersistentVolume>) -> Self {
        Self { context: Arc::clone(context), identity: Identity::of(&volume), volume }
    }

    fn uid(&self) -> &str {
        self.volume.metadata.uid.as_deref().unwrap_or_default()
    }

    /// Checks the storage that the PV itself names.
    async fn check_own(&self, purpose: &Purpose) -> Result<()> {
        let Some(site) = Site::of(self, purpose.pod().map_or(self.uid(), uid_of)) else {
            return Ok(());
        };
        let first_node = self.identity.node.as_ref().filter(|it| **it != self.context.node_name);
        let (Site::Path { .. }, Some(node)) = (&site, first_node) else {
            return self.check_at(&site, None, purpose).await;
        };
        // A path that is meant for many nodes may be another directory on each.
        let modes = self.volume.spec.as_ref().and_then(|spec| spec.access_modes.as_ref());
        let is_for_many = modes.is_some_and(|all| all.iter().any(|mode| mode.ends_with("Many")));
        if !is_for_many && site.check(self, true).await? == Verdict::Lost(Cause::Missing) {
            return Err(IdentityError::Elsewhere(node.clone()));
        }
        Ok(())
    }

    /// `directory` is the pinned path, if that is the `site`.
    async fn check_at(
        &self,
        site: &Site,
        directory: Option<&str>,
        purpose: &Purpose,
    ) -> Result<()> {
        let (known, is_needed) = (&self.identity, purpose.pod().is_some());
        let is_restart = purpose.pod().is_some_and(has_run);
        let mut verdict = site.check(self, is_needed).await?;
        // Only the leader decides whether a superseded PV returns.
        if known.superseded.is_some() {
            match &known.loss {
                Some(loss) if loss.cause == Cause::Stale => return Err(self.lost(loss.clone())),
                _ if is_needed => return Err(IdentityError::Outdated),
                _ => {}
            }
        }
        let is_new = is_needed && verdict == Verdict::Blank;
        if is_new {
            self.record(known).await?;
            site.create(&self.context).await?;
            verdict = site.check(self, true).await?;
        }
        let wanted = match verdict {
            Verdict::Blank if is_needed => return Err(VolumeError::NotVisible.into()),
            Verdict::Blank => Identity { loss: None, ..known.clone() },
            Verdict::Lost(cause) => return Err(self.report(cause, directory).await),
            Verdict::Present(mark) => self.marked(mark, directory),
        };
        if wanted == *known {
            return Ok(());
        }
        match self.record(&wanted).await {
            Err(IdentityError::Unrecorded(_)) if known.mark.is_some() => Ok(()),
            // An earlier release has started it on this volume.
            Err(IdentityError::Unrecorded(_)) if is_restart && !is_new && !known.revived => Ok(()),
            recorded => recorded,
        }
    }

    fn marked(&self, mark: String, directory: Option<&str>) -> Identity {
        Identity {
            mark: Some(mark),
            node: self.identity.node.clone().or_else(|| Some(self.context.node_name.clone())),
            directory: directory.map(str::to_owned),
            superseded: self.identity.superseded.clone(),
            ..Identity::default()
        }
    }

    /// Reports a loss, unless the leader knows it. If that fails, the next check tries again.
    async fn report(&self, cause: Cause, directory: Option<&str>) -> IdentityError {
        if let Some(loss) = self.identity.loss.clone().filter(|loss| loss.cause == cause) {
            return self.lost(loss);
        }
        let id = format!("{:016x}", rand::random::<u64>());
        let loss = Loss { id, cause, node: self.context.node_name.clone() };
        let directory = directory.map(str::to_owned);
        let wanted = Identity { loss: Some(loss.clone()), directory, ..self.identity.clone() };
        if let Err(error) = self.record(&wanted).await {
            debug!(%error, "failed to report volume loss");
        }
        self.lost(loss)
    }

    fn lost(&self, loss: Loss) -> IdentityError {
        let (namespace, name) = claim_of(&self.volume);
        IdentityError::Lost { loss, claim: format!("-n {namespace} {name}") }
    }

    /// Replaces the PV's identity, unless it has changed. Recording the known one only confirms that.
    async fn record(&self, wanted: &Identity) -> Result<()> {
        let unrecorded = |why: &str| IdentityError::Unrecorded(why.to_owned());
        let channel = self.context.identities.leader.as_ref().and_then(|it| it.borrow().clone());
        let channel = channel.ok_or_else(|| unrecorded("no master is reachable"))?;
        let request = v1::RecordVolumeRequest {
            node_name: self.context.node_name.clone(),
            name: self.volume.metadata.name.clone().unwrap_or_default(),
            uid: self.uid().to_owned(),
            expected: self.identity.encode(),
            identity: wanted.encode(),
        };
        let mut client = NodesClient::new(channel);
        let response = timeout(REQUEST_TIMEOUT, Box::pin(client.record_volume(request))).await;
        match response.map_err(|_| unrecorded("timed out"))? {
            Ok(response) if response.get_ref().outdated => Err(IdentityError::Outdated),
            Ok(_) => Ok(()),
            Err(status) => Err(unrecorded(status.message())),
        }
    }
}

/// The namespace and name of the PV's PVC.
fn claim_of(volume: &PersistentVolume) -> (&str, &str) {
    let reference = storage::claim_ref(volume);
    reference.and_then(|it| it.namespace.as_deref().zip(it.name.as_deref())).unwrap_or_default()
}

fn has_run(object: &Pod) -> bool {
    pod::phase(object) == "Running"
}
