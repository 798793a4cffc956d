//! Domain logic: pure functions on pods, nodes, Jobs, volumes and join tokens that the API server,
//! the scheduler, controllers and agents share.

pub mod acme;
pub mod affinity;
pub mod api_address;
pub mod bootstrap_token;
pub mod compose;
pub mod compose_probe;
pub mod csi;
pub mod docker_snap;
pub mod fault;
pub mod fencing;
pub mod flow_control;
pub mod image_name;
pub mod ingress;
pub mod job;
pub mod load_balancer;
pub mod network_policy;
pub mod node;
pub mod node_features;
pub mod own_keys;
pub mod pod;
pub mod pod_data;
pub mod pod_extensions;
pub mod pod_network;
pub mod pushed_image;
pub mod restart;
pub mod rollback;
pub mod runtime_handler;
pub mod service_account;
pub mod signing_request;
pub mod storage;
pub mod volume_access;
pub mod volume_backup;
pub mod volume_identity;
pub mod volume_protection;
pub mod withheld;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// The value of an annotation.
#[must_use]
pub fn annotation<'a>(meta: &'a ObjectMeta, key: &str) -> Option<&'a str> {
    meta.annotations.as_ref()?.get(key).map(String::as_str)
}
