//! Pod dependencies: the ConfigMaps, Secrets and PVCs that a pod references. They determine what a
//! node's agent is sent, which ConfigMaps and Secrets the node authorizer lets it read, and what a
//! restore keeps for running pods.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{EnvFromSource, EnvVar, Pod, PodSpec};
use quorate_objects::service_account::{ROOT_CA, is_token_volume};
use quorate_objects::{Kind, kinds, storage};

use crate::object::reference_scan::may_have_references;
use crate::object::{Object, ObjectKey};

/// The ConfigMaps, Secrets and PVCs that a pod needs on its node. Pods on a `hollow` node are
/// simulated and never call the API, so they need no CA certificate.
#[must_use]
pub fn references(object: &Object, hollow: bool) -> BTreeSet<ObjectKey> {
    let mut found = BTreeSet::new();
    let mut add = |kind: &'static Kind, name: Option<&String>| {
        if let Some(name) = name {
            found.insert(ObjectKey::new(kind, object.namespace(), name));
        }
    };
    let certificate = ROOT_CA.to_owned();
    // A new leader calls this for every pod, so avoid decoding pods without references.
    if !may_have_references(object) {
        if !hollow {
            add(&kinds::CONFIG_MAP, Some(&certificate));
        }
        return found;
    }
    let pod = match object.typed::<Pod>() {
        Ok(pod) => pod,
        Err(error) => {
            tracing::error!(pod = object.name(), %error, "failed to decode pod");
            return found;
        }
    };
    let Some(spec) = &pod.spec else { return found };
    of_volumes(spec, hollow, &mut add);
    if !hollow && spec.automount_service_account_token != Some(false) {
        add(&kinds::CONFIG_MAP, Some(&certificate));
    }
    for (_, claim) in storage::claims_of(&pod) {
        add(&kinds::PERSISTENT_VOLUME_CLAIM, Some(&claim));
    }
    for secret in spec.image_pull_secrets.iter().flatten() {
        add(&kinds::SECRET, Some(&secret.name));
    }
    for one in spec.init_containers.iter().flatten().chain(&spec.containers) {
        of_environment(one.env.as_deref(), one.env_from.as_deref(), &mut add);
    }
    for one in spec.ephemeral_containers.iter().flatten() {
        of_environment(one.env.as_deref(), one.env_from.as_deref(), &mut add);
    }
    found
}

type Add<'a> = dyn FnMut(&'static Kind, Option<&String>) + 'a;

fn of_volumes(spec: &PodSpec, hollow: bool, add: &mut Add<'_>) {
    for volume in spec.volumes.iter().flatten().filter(|one| !(hollow && is_token_volume(one))) {
        add(&kinds::CONFIG_MAP, volume.config_map.as_ref().map(|source| &source.name));
        add(&kinds::SECRET, volume.secret.as_ref().and_then(|source| source.secret_name.as_ref()));
        let inline = volume.csi.as_ref().and_then(|csi| csi.node_publish_secret_ref.as_ref());
        add(&kinds::SECRET, inline.map(|source| &source.name));
        let projected = volume.projected.iter().filter_map(|p| p.sources.as_ref());
        for source in projected.flatten() {
            add(&kinds::CONFIG_MAP, source.config_map.as_ref().map(|source| &source.name));
            add(&kinds::SECRET, source.secret.as_ref().map(|source| &source.name));
        }
    }
}

/// Adds the references in the environment of a regular, init or ephemeral container.
fn of_environment(env: Option<&[EnvVar]>, from: Option<&[EnvFromSource]>, add: &mut Add<'_>) {
    for from in from.into_iter().flatten() {
        add(&kinds::CONFIG_MAP, from.config_map_ref.as_ref().map(|source| &source.name));
        add(&kinds::SECRET, from.secret_ref.as_ref().map(|source| &source.name));
    }
    let sources = env.into_iter().flatten().filter_map(|env| env.value_from.as_ref());
    for source in sources {
        add(&kinds::CONFIG_MAP, source.config_map_key_ref.as_ref().map(|key| &key.name));
        add(&kinds::SECRET, source.secret_key_ref.as_ref().map(|key| &key.name));
    }
}

#[cfg(test)]
#[path = "pod_references_test.rs"]
mod tests;
