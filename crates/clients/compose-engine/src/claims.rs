//! The PVCs that hold a project's data: which node they are on, and how they are put there.

use std::collections::BTreeSet;
use std::path::Path;

use quorate_cli::error::{CliError, Result};
use quorate_cli::json::{list, name, text};
use quorate_client::Object;
use quorate_compose::translate::pin;
use quorate_objects::compose::{is_data_path, overlaps};
use quorate_objects::fnv;
use quorate_objects::k8s_openapi::api::core::v1::PersistentVolumeClaim;
use quorate_objects::pod::NODE_LOST;
use quorate_objects::storage::{
    ADOPTED, DATA_FINALIZER, LOCAL_CLASS, PROVISIONER, SELECTED_NODE, VOLUME_PROTECTION,
};
use quorate_objects::volume_backup::{Record, Restore};
use quorate_objects::volume_protection::PINNED_PATH;
use serde_json::{Value, json};

use super::deployed::{Deployed, VOLUME, annotation, has_ended, is_terminating};

pub const PERSISTENT_VOLUME: &str = "PersistentVolume";
/// Binding a PVC changes it a few times.
const MAX_PLACE_ATTEMPTS: usize = 8;

/// The node that a claim's data is on; none before its first pod, and for other StorageClasses.
pub fn node_of(claim: &Object) -> Option<&str> {
    let is_local = text(&claim.value, "/spec/storageClassName") == LOCAL_CLASS;
    annotation(&claim.value, SELECTED_NODE).filter(|node| is_local && !node.is_empty())
}

/// Whether a claim has a volume or a node.
pub fn is_placed(claim: &Object) -> bool {
    node_of(claim).is_some() || !text(&claim.value, "/spec/volumeName").is_empty()
}

/// The directory that a claim pins, if it is a pin.
pub fn pinned_path(claim: &Object) -> Option<&Path> {
    annotation(&claim.value, PINNED_PATH).map(Path::new)
}

/// The claims among `objects` that a workload's pods list.
pub fn listed_by<'a>(
    workload: &'a Value,
    objects: &'a [Object],
) -> impl Iterator<Item = &'a Object> {
    let is_listed = move |name: &str| quorate_release::claims(workload).any(|one| one == name);
    objects.iter().filter(move |claim| claim.kind == VOLUME && is_listed(&claim.name))
}

/// Whether `volume restore` has filled a claim, or is doing so.
pub fn is_restored(claim: &Object) -> bool {
    claim.typed::<PersistentVolumeClaim>().is_ok_and(|claim| {
        matches!(Restore::of(&claim), Ok(Some(_)))
            || Record::of(&claim)
                .is_ok_and(|record| record.restored.is_some() || record.is_restoring())
    })
}

pub fn node_name(pod: &Object) -> &str {
    text(&pod.value, "/spec/nodeName")
}

/// Whether the pod's node is unreachable, so that its status is out of date.
pub fn is_lost(pod: &Object) -> bool {
    let mut conditions = list(&pod.value, "/status/conditions").iter();
    conditions.any(|one| one["type"] == "Ready" && one["reason"] == NODE_LOST)
}

/// The host paths in which a pod can have written data.
fn written_paths(pod: &Object) -> impl Iterator<Item = &Path> {
    let is_global = text(&pod.value, "/metadata/ownerReferences/0/kind") == "DaemonSet";
    let mounts = list(&pod.value, "/spec/containers/0/volumeMounts");
    let volumes = list(&pod.value, "/spec/volumes").iter().filter(move |volume| {
        let writes = |mount: &Value| mount["name"] == volume["name"] && mount["readOnly"] != true;
        !is_global && !node_name(pod).is_empty() && mounts.iter().any(writes)
    });
    let paths = volumes.filter_map(|volume| volume["hostPath"]["path"].as_str());
    paths.map(Path::new).filter(|path| is_data_path(path))
}

/// The pods that write to a directory. Those that have ended count only if there are no others.
pub fn writers<'a>(pods: &'a [Object], directory: &Path) -> Vec<&'a Object> {
    let all = pods.iter().filter(|pod| written_paths(pod).any(|path| overlaps(path, directory)));
    let (ended, live): (Vec<_>, Vec<_>) =
        all.partition(|pod| is_terminating(pod) || has_ended(pod));
    if live.is_empty() { ended } else { live }
}

/// Pins the directories of pods that an earlier release deployed, before the pods are deleted.
pub async fn pin_running(deployed: &Deployed, objects: &[Object]) -> Result<()> {
    let pods = deployed.list(&["Pod"]).await?;
    let pinned: Vec<&Path> =
        objects.iter().filter(|one| is_placed(one)).filter_map(pinned_path).collect();
    let paths: BTreeSet<&Path> = pods.iter().flat_map(written_paths).collect();
    for path in paths.into_iter().filter(|path| !pinned.iter().any(|one| overlaps(one, path))) {
        let nodes: BTreeSet<&str> = writers(&pods, path).into_iter().map(node_name).collect();
        let (nodes, shown) = (Vec::from_iter(nodes), path.display());
        if let [node] = nodes[..] {
            place(deployed, &pin(&deployed.project, &deployed.namespace, path), node).await?;
            eprintln!("{shown} is on node {node}, where its services will start again.");
        } else {
            eprintln!(
                "warning: [DATA] the nodes {} each have their own {shown}; name the right one with \
                 `quorate compose up --data-node SERVICE=NODE`",
                nodes.join(", ")
            );
        }
    }
    Ok(())
}

/// Decides the node of a claim that has none, as the scheduler would for its first pod.
pub async fn place(deployed: &Deployed, claim: &Value, node: &str) -> Result<()> {
    create_or_patch(deployed, claim, &json!({"metadata": {"annotations": {SELECTED_NODE: node}}}))
        .await
}

/// The additions stay out of the last-applied annotation, so that applying `claim` keeps them.
///
/// It fails if another run of `up`, or the scheduler, has put the claim on another node meanwhile.
async fn create_or_patch(deployed: &Deployed, claim: &Value, additions: &Value) -> Result<()> {
    let mut new = claim.clone();
    for (key, value) in additions["metadata"]["annotations"].as_object().into_iter().flatten() {
        new["metadata"]["annotations"][key] = value.clone();
    }
    for (key, value) in additions["spec"].as_object().into_iter().flatten() {
        new["spec"][key] = value.clone();
    }
    deployed.create(&new).await?;
    let wanted = annotation(additions, SELECTED_NODE);
    for _ in 0..MAX_PLACE_ATTEMPTS {
        let Some(stored) = deployed.get(VOLUME, name(claim)).await? else { break };
        if let Some(other) = node_of(&stored).filter(|node| Some(*node) != wanted) {
            return Err(CliError::local(format!(
                "another command has just put the PVC {} on node {other}; check that the data is \
                 there, and run this command again",
                stored.name
            )));
        }
        let mut patch = additions.clone();
        patch["metadata"]["resourceVersion"] = stored.value["metadata"]["resourceVersion"].clone();
        match deployed.patch(VOLUME, &stored.name, &patch).await {
            Err(error) if error.is("Conflict") => {}
            result => return result,
        }
    }
    Err(CliError::local(format!(
        "another command is changing the PVC {}; run this command again",
        name(claim)
    )))
}

/// Binds a claim to a Docker volume that exists on a node. Nothing is copied.
pub async fn adopt(deployed: &Deployed, claim: &Value, volume: &str, node: &str) -> Result<()> {
    let stored = deployed.get(VOLUME, name(claim)).await?;
    let class = stored.as_ref().map_or(LOCAL_CLASS, |c| text(&c.value, "/spec/storageClassName"));
    let wanted = adopted_volume(claim, class, volume, node);
    let forbidden = |error: CliError| {
        if !error.is("Forbidden") {
            return error;
        }
        CliError::local(format!(
            "adopting the Docker volume {volume} on node {node} creates a PersistentVolume, which \
             you may not do; ask an administrator to run this command once"
        ))
    };
    if let Some(old) = deployed.get(PERSISTENT_VOLUME, name(&wanted)).await.map_err(forbidden)? {
        let owner = |field| text(&old.value["spec"]["claimRef"], field);
        if text(&old.value, "/status/phase") == "Bound" {
            return Err(CliError::local(format!(
                "the Docker volume {volume} on node {node} is adopted already, by the PVC {} in \
                 namespace {}; to start with an empty volume, add --no-adopt",
                owner("/name"),
                owner("/namespace")
            )));
        }
        // It is left from a deleted claim or an interrupted run. Deleting it could delete the data.
        let claim_ref = json!({"uid": null, "namespace": deployed.namespace, "name": name(claim)});
        let spec = json!({"claimRef": claim_ref, "storageClassName": class});
        deployed.patch(PERSISTENT_VOLUME, &old.name, &json!({"spec": spec})).await?;
    } else {
        deployed.create(&wanted).await.map_err(forbidden)?;
    }
    let additions = json!({
        "metadata": {"annotations": {SELECTED_NODE: node, ADOPTED: volume}},
        "spec": {"volumeName": name(&wanted), "storageClassName": class},
    });
    create_or_patch(deployed, claim, &additions).await
}

/// Whether an agent created the Docker volume, and so may delete it.
fn is_agents(volume: &str) -> bool {
    volume.starts_with("quorate-") && volume.contains("-image-")
}

/// The PV of a Docker volume. Its name allows only one for each.
fn adopted_volume(claim: &Value, class: &str, volume: &str, node: &str) -> Value {
    let here = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [node]});
    let (policy, finalizers) = if is_agents(volume) {
        ("Delete", vec![VOLUME_PROTECTION, DATA_FINALIZER])
    } else {
        ("Retain", vec![VOLUME_PROTECTION])
    };
    json!({
        "apiVersion": "v1",
        "kind": PERSISTENT_VOLUME,
        "metadata": {
            "name": format!("adopted-{:016x}", fnv(format!("{node}/{volume}").as_bytes())),
            "annotations": {ADOPTED: volume},
            "finalizers": finalizers,
        },
        "spec": {
            "accessModes": claim["spec"]["accessModes"],
            "capacity": claim["spec"]["resources"]["requests"],
            "storageClassName": class,
            "persistentVolumeReclaimPolicy": policy,
            "claimRef": {"namespace": claim["metadata"]["namespace"], "name": name(claim)},
            "csi": {"driver": PROVISIONER, "volumeHandle": volume, "volumeAttributes": {"node": node}},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}},
        },
    })
}

/// Deletes the PV of a deleted claim whose adopted Docker volume stays, and says what is left.
pub async fn release_adopted(deployed: &Deployed, claim: &Object) -> Option<String> {
    let volume = annotation(&claim.value, ADOPTED).filter(|name| !is_agents(name))?;
    // A PV that the user may not delete is harmless, and the next adoption reuses it.
    let found = deployed.get(PERSISTENT_VOLUME, text(&claim.value, "/spec/volumeName")).await;
    if let Ok(Some(found)) = found
        && deployed.delete(&found).await.is_ok()
    {
        let _ = deployed.wait_until_gone(&found).await;
    }
    Some(format!(
        "Kept the adopted Docker volume {volume} on node {}; `docker volume rm {volume}` there \
         deletes its data.",
        annotation(&claim.value, SELECTED_NODE).unwrap_or_default()
    ))
}
