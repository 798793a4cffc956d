//! Table of built-in kinds. To add a kind, add a file to this directory and a line below.

mod cells;
pub mod own;

use crate::kind::Kind;

macro_rules! kinds {
    ($($module:ident => $name:ident),* $(,)?) => {
        $(mod $module;)*
        $(pub use $module::KIND as $name;)*
        static ALL: &[&Kind] = &[$(&$name),*];
    };
}

// In the order in which `get all` and dumps show them.
kinds! {
    namespace => NAMESPACE,
    node => NODE,
    pod => POD,
    service => SERVICE,
    daemon_set => DAEMON_SET,
    event => EVENT,
    config_map => CONFIG_MAP,
    secret => SECRET,
    replica_set => REPLICA_SET,
    deployment => DEPLOYMENT,
    stateful_set => STATEFUL_SET,
    horizontal_pod_autoscaler => HORIZONTAL_POD_AUTOSCALER,
    cron_job => CRON_JOB,
    job => JOB,
    controller_revision => CONTROLLER_REVISION,
    pod_disruption_budget => POD_DISRUPTION_BUDGET,
    service_account => SERVICE_ACCOUNT,
    resource_quota => RESOURCE_QUOTA,
    limit_range => LIMIT_RANGE,
    persistent_volume_claim => PERSISTENT_VOLUME_CLAIM,
    persistent_volume => PERSISTENT_VOLUME,
    storage_class => STORAGE_CLASS,
    volume_attributes_class => VOLUME_ATTRIBUTES_CLASS,
    volume_attachment => VOLUME_ATTACHMENT,
    csi_driver => CSI_DRIVER,
    csi_node => CSI_NODE,
    csi_storage_capacity => CSI_STORAGE_CAPACITY,
    priority_class => PRIORITY_CLASS,
    runtime_class => RUNTIME_CLASS,
    endpoints => ENDPOINTS,
    endpoint_slice => ENDPOINT_SLICE,
    replication_controller => REPLICATION_CONTROLLER,
    pod_template => POD_TEMPLATE,
    ingress => INGRESS,
    ingress_class => INGRESS_CLASS,
    network_policy => NETWORK_POLICY,
    service_cidr => SERVICE_CIDR,
    ip_address => IP_ADDRESS,
    role => ROLE,
    role_binding => ROLE_BINDING,
    cluster_role => CLUSTER_ROLE,
    cluster_role_binding => CLUSTER_ROLE_BINDING,
    certificate_signing_request => CERTIFICATE_SIGNING_REQUEST,
    lease => LEASE,
    api_service => API_SERVICE,
    validating_admission_policy => VALIDATING_ADMISSION_POLICY,
    validating_admission_policy_binding => VALIDATING_ADMISSION_POLICY_BINDING,
    mutating_webhook_configuration => MUTATING_WEBHOOK_CONFIGURATION,
    validating_webhook_configuration => VALIDATING_WEBHOOK_CONFIGURATION,
    flow_schema => FLOW_SCHEMA,
    priority_level_configuration => PRIORITY_LEVEL_CONFIGURATION,
    custom_resource_definition => CUSTOM_RESOURCE_DEFINITION,
}

pub use custom_resource_definition::CLEANUP_FINALIZER;

#[cfg(test)]
mod csi_test;
#[cfg(test)]
mod rules_test;

/// All kinds that are served now: those of Kubernetes, the custom ones, and Quorate's own. Those come
/// last, so that a name such as `certificates` keeps meaning a CRD that has it.
#[must_use]
pub fn kinds() -> Vec<&'static Kind> {
    ALL.iter().copied().chain(crate::custom::served()).chain(own::ALL.iter().copied()).collect()
}

/// The built-in kinds of Kubernetes.
#[must_use]
pub fn builtin() -> &'static [&'static Kind] {
    ALL
}

/// The first kind for which this is true.
pub fn find(fits: impl Fn(&Kind) -> bool) -> Option<&'static Kind> {
    let among = |all: &[&'static Kind]| all.iter().copied().find(|kind| fits(kind));
    among(ALL).or_else(|| crate::custom::find(&fits)).or_else(|| among(own::ALL))
}
