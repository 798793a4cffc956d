//! DaemonSet controller: runs one pod on every eligible node.

mod plan;

use std::collections::HashSet;
use std::sync::Arc;

use async_trait::async_trait;
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{Node, Pod};
use quorate_objects::{Selector, kinds};
use quorate_registry::ObjectEvent;

use crate::framework::{Context, Controller, ControllerError, Key, Requeue};
use crate::workloads::pod_control::{self, BURST, Workload};
use crate::workloads::revisions::{self, HASH_LABEL};
use plan::State;

pub struct DaemonSets {
    pub context: Arc<Context>,
}

fn selector_of(set: &DaemonSet) -> Option<Selector> {
    Selector::from_label_selector(&set.spec.selector).ok()
}

#[async_trait]
impl Controller for DaemonSets {
    fn name(&self) -> &'static str {
        "daemonset"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        match &event.object {
            Some(object) if *object.kind == kinds::NODE => self.all_keys(),
            _ => pod_control::keys_for_event::<DaemonSet>(&self.context, event, selector_of),
        }
    }

    fn all_keys(&self) -> Vec<Key> {
        self.context.keys(&kinds::DAEMON_SET)
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        let Some(set) = self.context.live::<DaemonSet>(key) else { return Ok(Requeue::Done) };
        let Some(selector) = selector_of(&set) else {
            return Err(ControllerError::Other("invalid spec.selector".into()));
        };
        let workload = Workload { context: &self.context, owner: &*set, selector };
        let pods = workload.claim(|_| true).await?;
        let labels = set.spec.template.metadata.as_ref().and_then(|meta| meta.labels.clone());
        let labels = labels.unwrap_or_default();
        let history = revisions::sync(&self.context, &*set, &set.spec.template, &labels).await?;
        let update = history.update.metadata.labels.as_ref();
        let update = update.and_then(|l| l.get(HASH_LABEL)).cloned().unwrap_or_default();
        let nodes = self.context.list::<Node>(None);
        let now = quorate_objects::time::timestamp();
        let state = State { set: &set, nodes: &nodes, pods, update: &update, now };
        let plan = plan::plan(&state);
        let new: Vec<Pod> =
            plan.create.iter().take(BURST).map(|node| plan::new_pod(&set, &update, node)).collect();
        let mut done = workload.create(&new).await;
        if done.is_ok() {
            done = workload.delete(&plan.delete[..plan.delete.len().min(BURST)]).await;
        }
        let (status, wait) = plan::status(&state);
        if set.status.as_ref() != Some(&status) {
            let mut updated = DaemonSet::clone(&set);
            updated.status = Some(status);
            self.context.update_status(&updated).await?;
        }
        done?;
        let hashes =
            state.pods.iter().filter_map(|pod| pod.metadata.labels.as_ref()?.get(HASH_LABEL));
        let set_name = set.metadata.name.as_deref().unwrap_or_default();
        let mut live: HashSet<String> = hashes.map(|hash| format!("{set_name}-{hash}")).collect();
        live.insert(revisions::name(&history.update).to_owned());
        revisions::clean_up(&self.context, &history, set.spec.revision_history_limit, &live)
            .await?;
        let more = plan.create.len() > BURST || plan.delete.len() > BURST;
        Ok(Requeue::of(more, wait.into_iter().chain(plan.wait).min()))
    }
}
