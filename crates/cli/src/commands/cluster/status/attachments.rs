//! Warnings about VolumeAttachments that keep a pod from its volume.

use std::collections::BTreeSet;

use jiff::Timestamp;
use quorate_client::Object;
use quorate_objects::k8s_openapi::api::core::v1::Node;
use quorate_objects::k8s_openapi::api::storage::v1::VolumeAttachment;
use quorate_objects::{csi, node};

/// After how long an attach or detach without an error counts as stuck.
const STUCK_SECONDS: i64 = 120;
const MAX_WARNINGS: usize = 5;
const MAX_ERROR_CHARS: usize = 200;

/// One sentence for each attachment that has failed, is stuck, or is on a node that is not ready.
pub(super) fn warnings(attachments: &[Object], nodes: &[Object]) -> Vec<String> {
    if attachments.is_empty() {
        return Vec::new();
    }
    let nodes = nodes.iter().filter_map(|object| object.typed::<Node>().ok());
    let down: BTreeSet<String> =
        nodes.filter(|one| !node::is_ready(one)).filter_map(|one| one.metadata.name).collect();
    let now = quorate_objects::time::timestamp();
    let typed = attachments.iter().filter_map(|object| object.typed::<VolumeAttachment>().ok());
    let mut all: Vec<String> = typed.filter_map(|one| problem(&one, &down, now)).collect();
    if all.len() > MAX_WARNINGS {
        let more = all.split_off(MAX_WARNINGS).len();
        all.push(format!("{more} more volumes are affected; see `quorate get volumeattachments`"));
    }
    all
}

fn problem(object: &VolumeAttachment, down: &BTreeSet<String>, now: Timestamp) -> Option<String> {
    let (meta, node) = (&object.metadata, &object.spec.node_name);
    let volume = object.spec.source.persistent_volume_name.as_ref()?;
    if csi::is_attached(object) {
        return down.contains(node).then(|| {
            format!(
                "volume {volume} stays attached to node {node}, which is not ready; if that machine \
                 is powered off, give the node the taint node.kubernetes.io/out-of-service"
            )
        });
    }
    let (action, since) = match &meta.deletion_timestamp {
        Some(since) => ("detached from", since),
        None => ("attached to", meta.creation_timestamp.as_ref()?),
    };
    let why: String = match csi::attachment_error(object) {
        Some(error) => error.replace(char::is_control, " ").chars().take(MAX_ERROR_CHARS).collect(),
        None if now.as_second() - since.0.as_second() >= STUCK_SECONDS => {
            format!("the attacher of {} has not responded; check its pod", object.spec.attacher)
        }
        None => return None,
    };
    Some(format!("volume {volume} cannot be {action} node {node}: {why}"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn problem_after(seconds: i64, status: Value, down: &[&str]) -> Option<String> {
        let attachment = json!({
            "metadata": {"creationTimestamp": "1970-01-01T00:00:00Z"}, "status": status,
            "spec": {"attacher": "d", "nodeName": "n1", "source": {"persistentVolumeName": "v"}},
        });
        let down = down.iter().map(|name| (*name).to_owned()).collect();
        let now = Timestamp::from_second(seconds).unwrap();
        problem(&serde_json::from_value(attachment).unwrap(), &down, now)
    }

    #[test]
    fn reports_only_stuck_attachments() {
        assert_eq!(problem_after(999, json!({"attached": true}), &[]), None);
        assert_eq!(problem_after(5, json!({"attached": false}), &[]), None);
        let silent = problem_after(999, json!({"attached": false}), &[]).unwrap();
        assert!(silent.contains("has not responded"), "{silent}");
        let failed = json!({"attached": false, "attachError": {"message": "no\nslot"}});
        let failed = problem_after(5, failed, &[]).unwrap();
        assert_eq!(failed, "volume v cannot be attached to node n1: no slot");
        let held = problem_after(5, json!({"attached": true}), &["n1"]).unwrap();
        assert!(held.contains("out-of-service"), "{held}");
    }
}
