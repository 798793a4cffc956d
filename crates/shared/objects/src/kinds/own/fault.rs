//! Fault kind: its status and table columns.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::define::define;
use crate::kind::{Typed, kind};

kind!(Fault {
    singular: "fault",
    has_status: true,
    // It says what a machine is doing.
    on_restore: Keep,
    columns: ["NAME", "TYPE", "TARGET", "USER", "AGE", "STATE"],
});

define! {
    /// A fault of a drill, in its pod's namespace or else in kube-system. Deleting it ends the fault.
    Fault("faults", NamespaceResourceScope) { status: Status }
}

/// The fault as a master has authorized it, and its state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Status {
    /// Identifies the request that started it.
    pub id: String,
    /// The ID of its drill.
    pub drill: String,
    /// As in a drill's plan, such as pause-pod.
    #[serde(rename = "type")]
    pub type_: String,
    /// The name of the pod, node or master.
    pub target: String,
    /// The pod's UID; empty for a node or master.
    pub pod_uid: String,
    /// 0 if it happens once.
    pub duration_ms: u32,
    /// Empty for the default.
    pub container: String,
    /// packet-loss: of incoming packets. memory-pressure: of the pod's limit.
    pub percent: u32,
    /// cpu-pressure: the number of busy threads.
    pub threads: u32,
    /// disk-pressure: how much is written.
    pub bytes: u64,
    /// disk-pressure: in which directory.
    pub path: String,
    /// partition, packet-loss: the addresses whose packets are dropped.
    pub peers: Vec<String>,
    /// cut-node: the zone that is cut off as a whole.
    pub zone: String,
    /// The node whose agent carries it out.
    pub node: String,
    /// Who started it.
    pub user: String,
    /// Its deadline, in Unix milliseconds.
    pub ends_ms: i64,
    /// When it counts as over without a report from its node, in Unix milliseconds.
    pub expires_ms: i64,
    /// It was told to stop.
    pub stopping: bool,
    /// Why it did not end as planned.
    pub failure: String,
    /// Identifies it on its node; by default, this object's UID.
    pub token: Option<String>,
}

impl Typed for Fault {
    fn cells(&self, now: Timestamp) -> Vec<String> {
        let status = &self.status;
        let state = match status.failure.as_str() {
            "" if status.expires_ms < now.as_millisecond() => "Expired",
            "" if status.stopping => "Stopping",
            "" => "Active",
            _ => "Failed",
        };
        [status.type_.as_str(), &status.target, &status.user, state].map(str::to_owned).into()
    }
}
