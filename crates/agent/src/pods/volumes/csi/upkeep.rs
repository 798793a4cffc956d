//! Work on the mounted CSI volumes of a pod: expansion, republishing and statistics.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use quorate_csi::{Csi, Scope, Usage};
use quorate_objects::{csi, storage};
use tokio::task::JoinHandle;

use super::inputs;
use super::source::{self, Binding, Origin, Source};
use crate::pods::context::Context;
use crate::pods::events::Recorder;
use crate::pods::metadata::pod_ref;
use crate::pods::volumes::paths::uid_of;

/// The resizer's mark on a PVC whose driver needs no NodeExpandVolume.
const NO_NODE_EXPANSION: &str = "volume.kubernetes.io/node-expansion-not-required";

/// Runs the periodic work of one pod beside its worker, which a slow driver must not keep from
/// restarting containers.
#[derive(Default)]
pub struct Upkeep(Option<JoinHandle<()>>);

impl Upkeep {
    /// Starts a pass, unless the last one is still running.
    pub fn start(&mut self, context: &Arc<Context>, pod: &Arc<Pod>) {
        let Some(csi) = context.csi.as_ref().filter(|csi| csi.holds(uid_of(pod), Scope::All))
        else {
            return;
        };
        if self.0.as_ref().is_some_and(|task| !task.is_finished()) {
            return;
        }
        let (csi, context, pod) = (Arc::clone(csi), Arc::clone(context), Arc::clone(pod));
        // Task "CSI upkeep": failures become Events, and the next pass tries again.
        self.0 = Some(tokio::spawn(async move {
            let sources = source::of_pod(&context.lookup(), &pod);
            let mut passes = Vec::new();
            for source in &sources {
                passes.push(Box::pin(pass(&context, &csi, &pod, source)));
            }
            join_all(passes).await;
        }));
    }
}

async fn pass(context: &Context, csi: &Arc<Csi>, pod: &Pod, source: &Source) {
    let volume = &source.volume;
    expand(context, csi, pod, source).await;
    let driver = context.objects.read().csi_driver(&volume.driver);
    let republishes = driver.is_some_and(|driver| driver.spec.requires_republish == Some(true));
    if republishes && csi.is_republish_due(volume) {
        let result = match inputs::collect(context, pod, source).await {
            Ok(inputs) => csi.republish(volume, inputs).await.map_err(Into::into),
            Err(error) => Err(error),
        };
        if let Err(error) = result {
            let text = format!("failed to refresh volume \"{}\": {error}", volume.name);
            Recorder::new(context, pod_ref(pod)).warning(None, "FailedMount", text);
        }
    }
}

/// Grows the file system of a mounted volume whose PV has grown. A failure does not affect the pod.
pub(super) async fn expand(context: &Context, csi: &Arc<Csi>, pod: &Pod, source: &Source) {
    let (Origin::Persistent(binding), volume) = (&source.origin, &source.volume) else { return };
    let Some(bytes) = csi.known_bytes(volume).and_then(|known| new_size(binding, known)) else {
        return;
    };
    let result = match inputs::secret(context, binding.csi.node_expand_secret_ref.as_ref()) {
        Ok(secrets) => csi.expand(volume, bytes, secrets).await.map_err(Into::into),
        Err(error) => Err(error),
    };
    let (events, name) = (Recorder::new(context, pod_ref(pod)), &volume.name);
    match result {
        Ok(false) => {}
        Ok(true) => {
            let text = format!("Expanded volume \"{name}\"");
            events.normal(None, "FileSystemResizeSuccessful", text);
        }
        Err(error) => {
            let text = format!("failed to expand volume \"{name}\": {error}");
            events.warning(None, "FileSystemResizeFailed", text);
        }
    }
}

/// The size to which this node must expand a volume that it last saw with `known` bytes.
pub(super) fn new_size(Binding { claim, volume, .. }: &Binding, known: i64) -> Option<i64> {
    let bytes = storage::capacity(volume);
    if csi::claim_capacity(claim) < bytes {
        return csi::awaits_node_expansion(claim).then_some(bytes);
    }
    // The first node completes the PVC's expansion, but each node of a shared volume takes part.
    let annotations = claim.metadata.annotations.as_ref();
    let is_needed = source::access_modes(volume).any(|mode| mode == "ReadWriteMany")
        && annotations.is_none_or(|all| !all.contains_key(NO_NODE_EXPANSION));
    (is_needed && known < bytes).then_some(bytes)
}

/// Asks the drivers for the statistics of the mounted PVCs, by namespace and name.
pub async fn usage(context: &Context) -> Vec<((String, String), Usage)> {
    let Some(csi) = &context.csi else { return Vec::new() };
    let (lookup, users) = (context.lookup(), csi.pods());
    let pods: Vec<Arc<Pod>> = context.objects.read().pods().cloned().collect();
    let mut claims = BTreeMap::new();
    for pod in pods.iter().filter(|pod| users.contains(uid_of(pod))) {
        for Source { volume, origin, .. } in source::of_pod(&lookup, pod) {
            if let (Origin::Persistent(binding), Some(_)) = (origin, csi.known_bytes(&volume)) {
                let meta = binding.claim.metadata.clone();
                let key = (meta.namespace.unwrap_or_default(), meta.name.unwrap_or_default());
                claims.insert(key, volume);
            }
        }
    }
    let mut calls = Vec::new();
    for (key, volume) in claims {
        calls.push(async move { Some((key, csi.usage(&volume).await?)) });
    }
    join_all(calls).await.into_iter().flatten().collect()
}
