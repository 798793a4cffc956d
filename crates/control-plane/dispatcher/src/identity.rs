//! Handler of `Nodes.RecordVolume`: stores what a node has found of a PV's data.

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use quorate_objects::volume_identity::{Identity, annotation, data_node};
use quorate_objects::volume_protection::PINNED_PATH;
use quorate_objects::{kinds, storage};
use quorate_proto::v1;
use quorate_registry::{Cache, Consistency, WriteOptions};
use quorate_serve::auth::User;
use quorate_serve::error::{bad_request, registry_status, status, unavailable};
use tonic::{Code, Status};

use crate::Shared;
use crate::session::check_node;

const MAX_IDENTITY_BYTES: usize = 8192;

pub(crate) async fn record(
    shared: &Shared,
    caller: Option<&User>,
    request: v1::RecordVolumeRequest,
) -> Result<v1::RecordVolumeResponse, Status> {
    check_node(caller, &request.node_name)?;
    // A follower cannot tell whether the leader's release marks its new PVs as unused.
    let term = shared.store.leadership().borrow().ready;
    let term = term.ok_or_else(|| unavailable("this master is not the leader"))?;
    let (Some(expected), Some(wanted)) = (parse(&request.expected), parse(&request.identity))
    else {
        return Err(bad_request("the volume identity is not valid"));
    };
    shared.registry.sync_cache(Consistency::Linearizable).await.map_err(registry_status)?;
    let (cache, kind) = (shared.registry.cache(), &kinds::PERSISTENT_VOLUME);
    let found = cache.get(kind, "", &request.name);
    let volume = found.and_then(|object| object.typed::<PersistentVolume>().ok());
    let Some(volume) = volume.filter(|volume| concerns(cache, volume, &request.node_name)) else {
        let text = format!("PV {:?} does not exist or is not on this node", request.name);
        return Err(status(Code::PermissionDenied, "Forbidden", text));
    };
    // A node gets a PVC only with a pod, and so can mistake a pin's Docker volume for its data.
    let is_mistaken =
        expected.mark.is_none() && wanted.directory.is_none() && is_pin(cache, &volume);
    let mut outdated = false;
    let change = |volume: &mut PersistentVolume| {
        let stored = Identity::of(volume);
        outdated = volume.metadata.uid.as_ref() != Some(&request.uid)
            || (stored != expected && stored != wanted);
        let changes = !outdated && !is_mistaken && stored != wanted;
        if changes {
            wanted.store(volume);
        }
        changes
    };
    let options = WriteOptions::fenced(term);
    let write = shared.registry.modify(kind, "", &request.name, &options, change);
    Box::pin(write).await.map_err(registry_status)?;
    Ok(v1::RecordVolumeResponse { outdated })
}

fn parse(text: &str) -> Option<Identity> {
    serde_json::from_str(text).ok().filter(|_| text.len() <= MAX_IDENTITY_BYTES)
}

/// Whether the node has the PV's data, or a pod that may reach it.
fn concerns(cache: &Cache, volume: &PersistentVolume, node: &str) -> bool {
    let is_open = storage::driver_of(volume).shared || Identity::of(volume).node.is_none();
    if let Some(own) = data_node(volume).filter(|own| own == node || !is_open) {
        return own == node;
    }
    let Some(claim) = storage::claim_ref(volume) else { return false };
    cache.pods_on(node).iter().filter_map(|pod| pod.typed::<Pod>().ok()).any(|pod| {
        pod.metadata.namespace == claim.namespace
            && storage::claims_of(&pod).any(|(_, name)| Some(name) == claim.name)
    })
}

fn is_pin(cache: &Cache, volume: &PersistentVolume) -> bool {
    let claim = storage::claim_ref(volume).and_then(|claim| {
        let (namespace, name) = (claim.namespace.as_deref()?, claim.name.as_deref()?);
        let object = cache.get(&kinds::PERSISTENT_VOLUME_CLAIM, namespace, name)?;
        object.typed::<PersistentVolumeClaim>().ok()
    });
    claim.is_some_and(|claim| annotation(&claim.metadata, PINNED_PATH).is_some())
}
