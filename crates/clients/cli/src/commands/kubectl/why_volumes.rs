//! The part of `why` that explains a pod's PVCs that are unbound, or on a node that is down. A
//! provisioner reports its errors in Events of the PVC, not of the pod.

use quorate_client::{Client, ListOptions};
use quorate_objects::k8s_openapi::api::core::v1::{
    Node, PersistentVolume, PersistentVolumeClaim, Pod,
};
use quorate_objects::k8s_openapi::api::storage::v1::CSINode;
use quorate_objects::volume_backup::Record;
use quorate_objects::{Typed as _, csi, kinds, pod, storage, time, volume_protection};
use serde::Serialize;
use serde_json::Value;

use crate::commands::kubectl::events;
use crate::error::unless_absent;
use crate::json::text;

/// How many of a pod's PVCs are looked up.
const MAX_CLAIMS: usize = 16;

/// A PVC that its pod cannot use.
#[derive(Serialize)]
pub(super) struct UnavailableClaim {
    pub name: String,
    pub message: String,
}

/// The PVCs that a pod cannot use. Those that the user may not read are left out.
pub(super) async fn unavailable(client: &Client, object: Option<&Value>) -> Vec<UnavailableClaim> {
    let object = object.and_then(|value| Pod::from_value(value).ok());
    let Some(object) = object.filter(|object| !pod::is_terminal(object)) else {
        return Vec::new();
    };
    let namespace = object.metadata.namespace.clone().unwrap_or_default();
    let names: Vec<String> =
        storage::claims_of(&object).map(|(_, name)| name).take(MAX_CLAIMS).collect();
    let mut found = Vec::new();
    for name in names {
        let claim = client.get(&kinds::PERSISTENT_VOLUME_CLAIM, &namespace, &name).await;
        let Ok(claim) = claim else { continue };
        let phase = text(&claim.value, "/status/phase");
        let Ok(typed) = PersistentVolumeClaim::from_value(&claim.value) else { continue };
        if phase == "Bound" {
            let message = Box::pin(stranded(client, &typed)).await;
            found.extend(message.map(|message| UnavailableClaim { name, message }));
            continue;
        }
        let fields = format!("involvedObject.uid={}", text(&claim.value, "/metadata/uid"));
        let events = events::matching(client, &namespace, fields).await.unwrap_or_default();
        let mut message = summary(phase, &events);
        if let Some(driver) = Box::pin(missing_driver(client, &typed)).await {
            message = format!("{message} No node has registered the CSI driver {driver}.");
        }
        found.push(UnavailableClaim { name, message });
    }
    found
}

async fn stranded(client: &Client, claim: &PersistentVolumeClaim) -> Option<String> {
    let volume = client.get_as::<PersistentVolume>("", storage::volume_of(claim)?);
    let volume = Box::pin(volume).await.ok()?;
    let home = volume_protection::home_node(&volume)?;
    let node = unless_absent(Box::pin(client.get_as::<Node>("", home)).await).ok()?;
    let record = Record::copy_in(claim);
    volume_protection::stranded(claim, &record, home, node.as_ref(), time::timestamp())
}

/// The external provisioner that the PVC waits for, if it is on no node.
async fn missing_driver(client: &Client, claim: &PersistentVolumeClaim) -> Option<String> {
    let driver = claim.metadata.annotations.as_ref()?.get(storage::STORAGE_PROVISIONER[0])?;
    let nodes = client.list_as::<CSINode>(&ListOptions::default()).await.ok()?;
    let is_registered = nodes.iter().any(|node| csi::registration(node, driver).is_some());
    (csi::is_driver(driver) && !is_registered).then(|| driver.clone())
}

/// The phase with the latest warning or, without one, the latest Event. A failed backup is only a
/// consequence.
fn summary(phase: &str, events: &[Value]) -> String {
    let causes = || events.iter().filter(|event| text(event, "/reason") != "BackupFailed");
    let warning = causes().rfind(|event| text(event, "/type") == "Warning");
    match warning.or_else(|| causes().next_back()) {
        Some(event) => format!("{phase}: {}", text(event, "/message")),
        None => phase.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::summary;

    #[test]
    fn a_warning_beats_later_progress() {
        let events = [
            json!({"type": "Warning", "message": "pool is full"}),
            json!({"type": "Normal", "message": "provisioning"}),
            json!({"type": "Warning", "reason": "BackupFailed", "message": "no volume yet"}),
        ];
        assert_eq!(summary("Pending", &events), "Pending: pool is full");
        assert_eq!(summary("Pending", &events[1..]), "Pending: provisioning");
        assert_eq!(summary("Lost", &[]), "Lost");
    }
}
