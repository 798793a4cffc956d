//! Load balancers.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Service;

use super::{FAILING_SECONDS, about, codes, has_lasted};
use crate::model::{Finding, Subject};

const READY: &str = "quorate.dev/LoadBalancerReady";
/// Nodes and pods that are down have findings of their own, and a stopped workload needs none.
const NO_NODES: &str = "NoNodes";

pub(super) fn finding(service: &Service, now: Timestamp) -> Option<Finding> {
    let conditions = service.status.as_ref()?.conditions.as_ref()?;
    let ready = conditions.iter().find(|it| it.type_ == READY && it.status == "False")?;
    let is_lasting = has_lasted(Some(&ready.last_transition_time), FAILING_SECONDS, now);
    (is_lasting && ready.reason != NO_NODES).then(|| {
        let predicate = format!("reports {}: {}", ready.reason, ready.message);
        about(&codes::LOAD_BALANCER_NOT_READY, &Subject::of(service), &predicate)
    })
}
