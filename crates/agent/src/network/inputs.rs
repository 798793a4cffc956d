//! Shared dependencies of the node's network components.

use std::path::Path;
use std::sync::Arc;

use crate::AgentOptions;
use crate::assignments::SharedAssignments;
use crate::metrics::AgentMetrics;
use crate::pods::outbox::Outbox;
use crate::runtime::Runtime;
use crate::runtime::docker::spec::Owner;

#[derive(Clone, Copy)]
pub struct NetworkInputs<'a> {
    pub options: &'a AgentOptions,
    pub cluster: &'a str,
    pub data_dir: Option<&'a Path>,
    pub runtime: &'a Arc<dyn Runtime>,
    pub assignments: &'a SharedAssignments,
    pub metrics: &'a Arc<AgentMetrics>,
    pub outbox: &'a Arc<Outbox>,
}

impl NetworkInputs<'_> {
    /// Name of the pod bridge.
    pub fn bridge(&self) -> String {
        Owner { cluster: self.cluster.to_owned(), node: self.options.node_name.clone() }.bridge()
    }
}
