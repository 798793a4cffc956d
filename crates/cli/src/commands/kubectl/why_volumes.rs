//! The part of `why` that explains the unbound PVCs of a pending pod. A provisioner reports its
//! errors in Events of the PVC, not of the pod.

use quorate_client::{Client, ListOptions};
use quorate_objects::k8s_openapi::api::core::v1::Pod;
use quorate_objects::{Typed as _, kinds, pod, storage};
use serde::Serialize;
use serde_json::Value;

use crate::commands::kubectl::events::sort;
use crate::context::list_all;
use crate::json::text;

/// How many of a pod's PVCs are looked up.
const MAX_CLAIMS: usize = 16;

/// A PVC that is not bound.
#[derive(Serialize)]
pub(super) struct UnboundClaim {
    pub name: String,
    pub message: String,
}

/// The unbound PVCs of a pending pod. Those that the user may not read are left out.
pub(super) async fn unbound(client: &Client, object: Option<&Value>) -> Vec<UnboundClaim> {
    let object = object.and_then(|value| Pod::from_value(value).ok());
    let Some(object) = object.filter(|object| pod::phase(object) == "Pending") else {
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
        if phase == "Bound" {
            continue;
        }
        let options = ListOptions {
            namespace: namespace.clone(),
            fields: format!("involvedObject.uid={}", text(&claim.value, "/metadata/uid")),
            ..ListOptions::default()
        };
        let listed = list_all(client, &kinds::EVENT, options).await;
        let mut events: Vec<Value> =
            listed.into_iter().flat_map(|(_, all)| all).map(|event| event.value).collect();
        sort(&mut events);
        found.push(UnboundClaim { message: summary(phase, &events), name });
    }
    found
}

/// The phase with the latest warning or, without one, the latest Event.
fn summary(phase: &str, events: &[Value]) -> String {
    let warning = events.iter().rfind(|event| text(event, "/type") == "Warning");
    match warning.or(events.last()) {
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
        ];
        assert_eq!(summary("Pending", &events), "Pending: pool is full");
        assert_eq!(summary("Pending", &events[1..]), "Pending: provisioning");
        assert_eq!(summary("Lost", &[]), "Lost");
    }
}
