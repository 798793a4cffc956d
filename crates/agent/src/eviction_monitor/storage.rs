//! Periodic storage measurement and limit enforcement. Pods with limits are measured often, and
//! other pods rarely, since their usage is needed only for metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Pod;
use quorate_fs_util::replace_file;
use quorate_node_fs::PRIVATE_FILE_MODE;
use quorate_resources::eviction::limits;
use quorate_resources::storage::PodStorage;
use tracing::warn;

use super::{Monitor, uid};
use crate::eviction::Eviction;
use crate::pods::events::Recorder;
use crate::pods::metadata::pod_ref;

/// Interval between measurements of the pods that have limits.
const LIMIT_INTERVAL: Duration = Duration::from_secs(10);
/// Minimum interval between full measurements of a pod without an `ephemeral-storage` limit.
const SLOW_INTERVAL: Duration = Duration::from_secs(120);
/// Maximum number of pods without such a limit that are fully measured per `LIMIT_INTERVAL`. Bounds
/// the cost on a full node.
const SLOW_BATCH: usize = 3;
/// File with the uids of the exempt pods, one per line.
const EXEMPT_FILE: &str = "storage-limit-exemptions";

/// Maps the uid of each exempt pod to whether it has been warned. A pod is exempt if it predates
/// the agent's enforcement of `ephemeral-storage` limits, so that an upgrade does not evict it.
pub(super) type Exempt = BTreeMap<String, bool>;

impl Monitor {
    /// Loads the exempt pods. A missing file means that this is the first start of an agent that
    /// enforces the limits, so all pods in the stored assignments become exempt.
    pub(super) fn load_exempt_pods(&self) -> Exempt {
        let file = self.data_dir.join(EXEMPT_FILE);
        let text = std::fs::read_to_string(&file).unwrap_or_else(|_| {
            let pods = self.live_pods();
            let text = pods.iter().map(|pod| uid(pod)).collect::<Vec<_>>().join("\n");
            if let Err(error) = replace_file(&file, text.as_bytes(), PRIVATE_FILE_MODE) {
                warn!(file = %file.display(), %error, "failed to save storage limit exemptions");
            }
            text
        });
        text.lines().map(|uid| (uid.to_owned(), false)).collect()
    }

    pub(super) async fn enforce_limits(self: Arc<Self>, mut exempt: Exempt) {
        let mut measured: BTreeMap<String, Instant> = BTreeMap::new();
        loop {
            tokio::time::sleep(LIMIT_INTERVAL).await;
            let mut pods = self.live_pods();
            let live: BTreeSet<String> = pods.iter().map(|pod| uid(pod).to_owned()).collect();
            measured.retain(|uid, _| live.contains(uid));
            self.context.evictions.retain_storage(|uid| live.contains(uid));
            if pods.is_empty() {
                continue;
            }
            let Ok(records) = self.context.runtime.list(None).await else { continue };
            pods.sort_by_key(|pod| measured.get(uid(pod)).copied());
            let mut batch = SLOW_BATCH;
            for pod in pods {
                let due = measured.get(uid(&pod)).is_none_or(|at| at.elapsed() >= SLOW_INTERVAL);
                let limited = limits::has_ephemeral_limit(&pod);
                let slow = !limited && due && batch > 0;
                if slow {
                    batch -= 1;
                    measured.insert(uid(&pod).to_owned(), Instant::now());
                }
                if limited || slow || limits::has_volume_limit(&pod) {
                    let storage = self.measure_storage(&pod, &records, limited || slow).await;
                    self.check_limits(&pod, &storage, &mut exempt);
                }
            }
        }
    }

    fn check_limits(&self, pod: &Pod, storage: &PodStorage, exempt: &mut Exempt) {
        let mut excess = limits::ephemeral_excess(pod, storage);
        if let Some(warned) = exempt.get_mut(uid(pod))
            && let Some(message) = excess.take()
            && !std::mem::replace(warned, true)
        {
            let message = format!(
                "{message} This pod predates the enforcement of the limit and keeps running; raise \
                 the limit before it is replaced."
            );
            let events = Recorder::new(&self.context, pod_ref(pod));
            events.warning(None, "EphemeralStorageExceeded", message);
        }
        if let Some(message) = limits::volume_excess(pod, storage).or(excess)
            && pod.metadata.deletion_timestamp.is_none()
            && self.context.evictions.verdict(uid(pod)).is_none()
        {
            self.evict(uid(pod), Eviction { message, grace: None, node_pressure: false });
        }
    }
}
