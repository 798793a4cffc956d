//! Release retention: deletes old releases, and the Secrets and ConfigMaps that nothing names.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use quorate_objects::compose::PROJECT_LABEL;
use quorate_objects::own::operation::Phase;
use quorate_objects::own::release::{KIND, Release};
use quorate_objects::{Kind, kinds};
use quorate_registry::{Object, ObjectEvent};
use tokio::time::Instant;

use crate::framework::{Context, Controller, ControllerError, Key, Requeue};

/// How many releases of each outcome a project keeps, so that failures never displace what worked.
const KEPT: usize = 10;
/// A client writes its files before the release that names them. A new leader starts counting again.
pub(super) const UNUSED_GRACE: Duration = Duration::from_secs(3600);
/// The kinds whose text is searched for a file's name. A false match only keeps the file longer.
static USERS: [&Kind; 13] = [
    &kinds::REPLICA_SET,
    &kinds::CONTROLLER_REVISION,
    &kinds::CRON_JOB,
    &kinds::DAEMON_SET,
    &kinds::DEPLOYMENT,
    &kinds::INGRESS,
    &kinds::JOB,
    &kinds::POD_TEMPLATE,
    &kinds::REPLICATION_CONTROLLER,
    &kinds::SERVICE_ACCOUNT,
    &kinds::STATEFUL_SET,
    &kinds::POD,
    &KIND,
];

/// Keys are namespaces.
pub(crate) struct Retention {
    context: Arc<Context>,
    /// By namespace and UID, since when no release has named a file.
    unused_since: Mutex<BTreeMap<String, BTreeMap<String, Instant>>>,
}

pub(super) fn surplus(releases: &[Arc<Release>]) -> Vec<&Release> {
    let mut groups = BTreeMap::<_, Vec<&Release>>::new();
    for one in releases.iter().filter(|one| one.status.phase.is_finished()) {
        let outcome = (one.status.phase == Phase::Succeeded, one.status.number > 0);
        groups.entry((&one.spec.project, outcome)).or_default().push(one);
    }
    let mut surplus = Vec::new();
    // By project with a full history, when its oldest kept success was created. Earlier failures go
    // too, or they would keep old passwords and images for ever.
    let mut horizons = BTreeMap::new();
    let created = |one: &Release| one.metadata.creation_timestamp.as_ref().map(|at| at.0);
    // In reverse, a project's successes come first.
    for ((project, (is_success, _)), mut alike) in groups.into_iter().rev() {
        alike.sort_by_key(|one| Reverse((one.status.number, created(one))));
        surplus.extend(alike.split_off(KEPT.min(alike.len())));
        if is_success {
            horizons.insert(project, alike.get(KEPT - 1).copied().and_then(created));
        } else {
            let horizon = horizons.get(project).copied().flatten();
            surplus.extend(alike.into_iter().filter(|one| created(one) < horizon));
        }
    }
    surplus
}

impl Retention {
    pub fn new(context: Arc<Context>) -> Self {
        Self { context, unused_since: Mutex::default() }
    }

    /// The projects' files that none of these releases has named for [`UNUSED_GRACE`]. Their
    /// timers start again.
    fn expired(&self, namespace: &str, releases: &[Arc<Release>]) -> Vec<Arc<Object>> {
        let named: BTreeSet<&str> =
            releases.iter().flat_map(|one| one.files()).map(|file| file.name.as_str()).collect();
        let cache = self.context.registry().cache();
        let mut files = cache.list(&kinds::SECRET, Some(namespace));
        files.extend(cache.list(&kinds::CONFIG_MAP, Some(namespace)));
        files.retain(|file| {
            file.labels().contains_key(PROJECT_LABEL)
                && !named.contains(file.name())
                && file.meta.owner_references.as_ref().is_none_or(Vec::is_empty)
        });
        let mut all = self.unused_since.lock();
        let timers = all.entry(namespace.to_owned()).or_default();
        let running = std::mem::take(timers);
        files.retain(|file| {
            let since = running.get(file.uid()).copied().unwrap_or_else(Instant::now);
            let is_expired = since.elapsed() >= UNUSED_GRACE;
            if !is_expired {
                timers.insert(file.uid().to_owned(), since);
            }
            is_expired
        });
        files
    }

    fn is_used(&self, file: &Object) -> bool {
        let cache = self.context.registry().cache();
        let mut users = USERS.into_iter().flat_map(|kind| cache.list(kind, Some(file.namespace())));
        users.any(|user| user.mentions(file.name()))
    }
}

#[async_trait]
impl Controller for Retention {
    fn name(&self) -> &'static str {
        "release-retention"
    }

    fn keys_for_event(&self, _event: &ObjectEvent) -> Vec<Key> {
        Vec::new()
    }

    fn all_keys(&self) -> Vec<Key> {
        let namespaces: BTreeSet<String> =
            self.context.keys(&kinds::NAMESPACE).into_iter().map(|key| key.name).collect();
        self.unused_since.lock().retain(|namespace, _| namespaces.contains(namespace));
        namespaces
            .into_iter()
            .map(|namespace| Key { kind: &KIND, namespace, name: String::new() })
            .collect()
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        let context = &self.context;
        let releases = context.list::<Release>(Some(&key.namespace));
        // An object that cannot be deleted must not keep the others.
        let mut result = Ok(());
        for old in surplus(&releases) {
            let deleted = context.remove(&KIND, &old.metadata).await;
            result = result.and(deleted);
        }
        for file in self.expired(&key.namespace, &releases) {
            // Compose names its files by their content, and makes them immutable.
            if file.value()["immutable"] == true && !self.is_used(&file) {
                let deleted = context.remove(file.kind, &file.meta).await;
                result = result.and(deleted);
            }
        }
        result.map(|()| Requeue::Done)
    }
}
