//! The warnings of `status` about fenced pods that would not fail over, or lack a safeguard.

use quorate_client::Object;
use quorate_objects::fencing::{CONDITION, DEGRADED, FAILOVER_CONDITION};

use crate::json::{list, text};

const MAX_WARNINGS: usize = 5;

pub fn warnings(pods: &[Object]) -> Vec<String> {
    let mut found = Vec::new();
    let is_active =
        |pod: &&Object| !["Succeeded", "Failed"].contains(&text(&pod.value, "/status/phase"));
    for pod in pods.iter().filter(is_active) {
        for condition in list(&pod.value, "/status/conditions") {
            if [CONDITION, FAILOVER_CONDITION].contains(&text(condition, "/type"))
                && (text(condition, "/status") == "False" || text(condition, "/reason") == DEGRADED)
            {
                let (namespace, name) = (text(&pod.value, "/metadata/namespace"), &pod.name);
                let message = text(condition, "/message");
                found.push(format!("pod {namespace}/{name}: {message} See docs/fencing.md"));
            }
        }
    }
    let more = found.len().saturating_sub(MAX_WARNINGS);
    found.truncate(MAX_WARNINGS);
    found.extend((more > 0).then(|| format!("{more} more warnings about fenced pods")));
    found
}
