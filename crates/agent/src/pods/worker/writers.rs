//! Write exclusion: holds a container back while containers of another pod run on its data, if the
//! masters cannot see that pod as its predecessor, or the PVC is `ReadWriteOncePod`.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;
use quorate_objects::pod::{controller_of, is_deleting};
use quorate_objects::pod_data::{self, Data};
use quorate_objects::{storage, volume_access};
use quorate_runtime::{ContainerInfo, Role};

use crate::pods::context::{CONTAINER_CREATING, Context, StepError};
use crate::pods::volumes::claims;

struct Known {
    pod: Arc<Pod>,
    assigned: bool,
    /// It may be about to start a container.
    admitted: bool,
}

/// The pods that were assigned since the agent started, until their containers are gone.
#[derive(Default)]
pub struct Writers {
    pods: Mutex<BTreeMap<String, Known>>,
    /// Held from the listing of containers to the decision.
    deciding: tokio::sync::Mutex<()>,
}

impl Writers {
    /// Sets the complete list of assigned pods. Call it before their workers see them.
    pub fn assign(&self, pods: &[Arc<Pod>]) {
        let mut known = self.pods.lock();
        for one in known.values_mut() {
            one.assigned = false;
        }
        for pod in pods {
            let uid = pod.metadata.uid.clone().unwrap_or_default();
            let admitted = known.get(&uid).is_some_and(|one| one.admitted);
            known.insert(uid, Known { pod: Arc::clone(pod), assigned: true, admitted });
        }
    }

    pub fn forget(&self, uid: &str) {
        self.pods.lock().remove(uid);
    }

    /// Asks whether a pod whose sandbox runs may start a container.
    pub(crate) async fn admit(&self, context: &Context, pod: &Pod) -> Result<(), StepError> {
        let (data, exclusive) = (pod_data::written(pod), exclusive_claims(context, pod));
        let is_holder = volume_access::operation_of(pod.metadata.labels.as_ref()).is_some();
        if is_holder || (data.is_empty() && exclusive.is_empty()) {
            return Ok(());
        }
        let _deciding = self.deciding.lock().await;
        let records = context.runtime.list(None).await?;
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let mut known = self.pods.lock();
        let mut others = records.iter().filter(|one| !one.ended() && one.pod.uid != uid);
        let obstacle = others.find_map(|record| {
            let (other, is_neighbour) =
                (known.get(&record.pod.uid), record.pod.namespace == namespace);
            departing(&data, record, other, is_neighbour)
                .or_else(|| rival(&exclusive, record, other.filter(|_| is_neighbour)?))
        });
        if let Some(own) = known.get_mut(uid) {
            own.admitted = obstacle.is_none();
        }
        obstacle.map_or(Ok(()), |why| Err(StepError::failed(CONTAINER_CREATING, why)))
    }
}

fn exclusive_claims(context: &Context, pod: &Pod) -> Vec<String> {
    let lookup = context.lookup();
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let is_exclusive = |name: &String| {
        lookup.claim(namespace, name).is_some_and(|it| storage::is_for_one_pod(&it))
    };
    storage::claims_of(pod).map(|(_, name)| name).filter(is_exclusive).collect()
}

/// Why to wait for a container whose pod no longer exists, or terminates in another namespace.
fn departing(
    data: &[Data],
    record: &ContainerInfo,
    other: Option<&Known>,
    is_neighbour: bool,
) -> Option<String> {
    let contested = match other {
        Some(one) if one.assigned && (is_neighbour || !is_deleting(&one.pod)) => None,
        Some(one) => pod_data::contested(data, &one.pod),
        // It was deleted before the agent started, and may have mounted anything within its reach.
        None => data.iter().find(|one| is_neighbour || !matches!(one, Data::Claim { .. })),
    }?;
    Some(format!(
        "a deleted pod may still write to {contested}; waiting until it has stopped. If that takes \
         longer than its grace period, run `docker ps --filter name={}` on the node",
        record.pod.uid
    ))
}

/// Why to wait for a container whose pod has one of the `exclusive` PVCs.
fn rival(exclusive: &[String], record: &ContainerInfo, other: &Known) -> Option<String> {
    let claim = exclusive.iter().find(|name| volume_access::is_user(&other.pod, name))?;
    (other.admitted || record.role != Role::Sandbox).then(|| {
        let name = &record.pod.name;
        format!(
            "the PVC {claim} is ReadWriteOncePod, and pod {name} uses it; delete one of the pods"
        )
    })
}

/// Why a pod that is known only from saved assignments must not start. It may have been replaced
/// while the node was unreachable.
pub(super) fn reason_to_await_leader(context: &Context, pod: &Pod) -> Option<&'static str> {
    if context.objects.read().is_confirmed() {
        return None;
    }
    match controller_of(&pod.metadata).map(|owner| owner.kind.as_str()) {
        Some("StatefulSet") => return Some("its StatefulSet may run it on another node"),
        Some("Job") => return Some("its Job may have run on another node"),
        _ => {}
    }
    let lookup = context.lookup();
    let writes_to_share = pod_data::written(pod).iter().any(|data| match data {
        Data::Claim { namespace, name } => lookup
            .claim(namespace, name)
            .and_then(|claim| lookup.volume(storage::volume_of(&claim)?))
            .is_some_and(|volume| pod_data::is_network_share(&volume)),
        Data::HostPath(_) => false,
        Data::Nfs { .. } => true,
    });
    (writes_to_share || claims::may_move(&lookup, pod))
        .then_some("a replacement on another node may be using its network share")
}
