//! Suspends a pod for a node shutdown: its containers stop like those of a deleted pod, but the pod
//! remains, and starts again afterwards unless its restart policy forbids that.

use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use quorate_csi::Scope;
use quorate_runtime::{ContainerInfo, Role};
use tokio::time::Instant;

use super::{RESYNC_INTERVAL, Synced, Worker};
use crate::pods::plan::{Kill, Termination, is_over, next_to_stop, restart_policy};
use crate::pods::shutdown;

impl Worker {
    /// The pod's shutdown priority. Orphaned containers, whose pod is unknown, stop first.
    pub(super) fn priority(&self) -> i32 {
        self.object.as_deref().map_or(i32::MIN, shutdown::priority)
    }

    /// The deadline for stopping the pod; `None` until a node shutdown reaches its priority.
    pub(super) fn shutdown_deadline(&self) -> Option<Instant> {
        self.context.shutdown.phase().deadline(self.priority())
    }

    /// Executes the next step in stopping the pod for a node shutdown.
    pub(super) async fn suspend(
        &mut self,
        pod: &Arc<Pod>,
        records: &[ContainerInfo],
        now: Timestamp,
    ) -> Synced {
        if !is_over(pod, records, &self.memory) {
            // Record the kill, so that exiting with 0 on SIGTERM is not mistaken for completion.
            let running = records.iter().filter(|r| r.is_running());
            for record in running.filter(|record| record.role != Role::Sandbox) {
                if record.role == Role::App && restart_policy(pod, &record.container) == "Never" {
                    self.memory.termination = Some(Termination::Shutdown);
                }
                self.memory.kills.insert(record.id.clone(), Kill::Shutdown);
            }
        }
        self.history.save(&self.context, &self.pod, &self.memory).await;
        self.report_status(pod, records, now);
        match next_to_stop(records) {
            Some(ids) => self.stop_for_good(records, ids).await,
            // Once the driver has stopped, nothing could flush the volume's file system.
            None => Ok(Some(self.unmount(Scope::Persistent).await.unwrap_or(RESYNC_INTERVAL))),
        }
    }
}
