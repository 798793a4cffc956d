//! Publishes a node's CSI drivers: its CSINode, its topology labels and its node ID annotation.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::storage::v1::{CSINode, CSINodeDriver, CSINodeSpec, VolumeNodeResources};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use quorate_objects::kinds;
use quorate_proto::v1;
use quorate_registry::{EventRecord, EventType, Object, Registry, RegistryError, WriteOptions};
use quorate_store::Term;

use crate::registration::is_reserved;

/// A JSON object with the node's ID for each driver.
const NODE_IDS: &str = "csi.volume.kubernetes.io/nodeid";

pub(super) async fn write(
    registry: &Registry,
    name: &str,
    report: &v1::CsiReport,
    term: Term,
) -> Result<(), RegistryError> {
    let exists = registry.cache().get(&kinds::CSI_NODE, "", name).is_some();
    if !exists && report.drivers.is_empty() {
        return Ok(());
    }
    let options = WriteOptions::fenced(term);
    // The provisioner expects a label for each topology key of the CSINode, so labels come first.
    let describe = |node: &mut Node| update_node(&mut node.metadata, report);
    let node = registry.modify::<Node>(&kinds::NODE, "", name, &options, describe).await?;
    warn_of_missing_labels(registry, &node, report, term);
    let entries: Vec<CSINodeDriver> = report.drivers.iter().map(entry).collect();
    let owners = Some(vec![OwnerReference {
        api_version: "v1".to_owned(),
        kind: "Node".to_owned(),
        name: name.to_owned(),
        uid: node.uid().to_owned(),
        ..OwnerReference::default()
    }]);
    if !exists {
        let metadata = ObjectMeta {
            name: Some(name.to_owned()),
            owner_references: owners,
            ..ObjectMeta::default()
        };
        let new =
            CSINode { metadata, spec: CSINodeSpec { drivers: entries }, ..CSINode::default() };
        return registry.create_typed(&new, &options).await.map(drop);
    }
    // An entry is immutable, so a changed one is removed in one write and added in the next.
    let remove = |stored: &mut CSINode| {
        let before = stored.spec.drivers.len();
        stored.spec.drivers.retain(|old| match entries.iter().find(|new| new.name == old.name) {
            Some(new) => new == old,
            None => !report.complete,
        });
        stored.spec.drivers.len() != before
    };
    registry.modify::<CSINode>(&kinds::CSI_NODE, "", name, &options, remove).await?;
    let add = |stored: &mut CSINode| {
        let missing: Vec<_> =
            entries.iter().filter(|new| !stored.spec.drivers.contains(new)).cloned().collect();
        let changed = !missing.is_empty() || stored.metadata.owner_references != owners;
        stored.spec.drivers.extend(missing);
        stored.metadata.owner_references.clone_from(&owners);
        changed
    };
    registry.modify::<CSINode>(&kinds::CSI_NODE, "", name, &options, add).await.map(drop)
}

fn entry(driver: &v1::CsiNodeDriver) -> CSINodeDriver {
    let mut keys: Vec<String> = driver.topology.keys().cloned().collect();
    keys.sort();
    let count =
        (driver.max_volumes > 0).then(|| i32::try_from(driver.max_volumes).unwrap_or(i32::MAX));
    CSINodeDriver {
        name: driver.name.clone(),
        node_id: driver.node_id.clone(),
        topology_keys: Some(keys).filter(|keys| !keys.is_empty()),
        allocatable: count.map(|count| VolumeNodeResources { count: Some(count) }),
    }
}

/// Adds labels, but changes and removes none, because PVs' node affinities refer to them. Returns
/// whether the Node changed.
fn update_node(metadata: &mut ObjectMeta, report: &v1::CsiReport) -> bool {
    let mut changed = false;
    for (key, value) in report.drivers.iter().flat_map(|driver| &driver.topology) {
        let labels = metadata.labels.get_or_insert_default();
        if !is_reserved(key) && !labels.contains_key(key) {
            labels.insert(key.clone(), value.clone());
            changed = true;
        }
    }
    let annotations = metadata.annotations.get_or_insert_default();
    let before = annotations.remove(NODE_IDS);
    let kept = before.as_deref().filter(|_| !report.complete);
    let mut ids: BTreeMap<String, String> =
        kept.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    ids.extend(report.drivers.iter().map(|driver| (driver.name.clone(), driver.node_id.clone())));
    if !ids.is_empty() {
        annotations.insert(NODE_IDS.to_owned(), serde_json::json!(ids).to_string());
    }
    changed || annotations.get(NODE_IDS) != before.as_ref()
}

fn warn_of_missing_labels(registry: &Registry, node: &Object, report: &v1::CsiReport, term: Term) {
    let mut wanted = report.drivers.iter().flat_map(|driver| &driver.topology);
    let differs = |(key, value): &(&String, &String)| node.labels().get(*key) != Some(*value);
    let Some((key, value)) = wanted.find(differs) else { return };
    let text = format!(
        "a CSI driver reports the topology {key:.317}={value:.63}, but that label is reserved or \
         has another value; set it with `quorate label node`"
    );
    let reason = "CSITopologyConflict";
    let event = EventRecord::about(node, EventType::Warning, reason, text, "kubelet", Some(term));
    registry.events().record(event);
}
