//! The reasons for which `compose down` keeps a volume.

use quorate_cli::json;
use quorate_client::Object;
use quorate_compose::Project;
use quorate_compose::translate::{claim_name, named_volumes};
use serde_json::Value;

use super::claims::{node_of, pinned_path};

/// Why a volume is not deleted.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Kept {
    #[error("`quorate compose down -v` deletes it")]
    NotRequested,
    #[error("the file declares it external")]
    External,
    #[error("its service's profile is not enabled; --profile '*' includes it")]
    InactiveProfile,
    #[error("no service of the file uses it; --remove-orphans deletes it")]
    Orphan,
    /// It pins a directory, which `down` never deletes.
    #[error("it records that {path} is on node {node}")]
    Pin { path: String, node: String },
    /// The kind and name of a pod or workload that stays.
    #[error("{0} uses it")]
    InUse(String),
}

/// A pin stays once it has a node.
pub fn kept_as_pin(claim: &Object) -> Option<Kept> {
    let (path, node) = pinned_path(claim).zip(node_of(claim))?;
    Some(Kept::Pin { path: path.display().to_string(), node: node.to_owned() })
}

/// `None` if the claim is the project's own volume of an enabled service.
pub fn kept_by_file(project: &Project, claim: &str) -> Option<Kept> {
    let is_claim = |key: &str| {
        project.volumes.get(key).is_some_and(|volume| claim_name(project, key, volume) == claim)
    };
    if project.volumes.iter().any(|(key, volume)| volume.external && is_claim(key)) {
        Some(Kept::External)
    } else if project.services.values().flat_map(named_volumes).any(is_claim) {
        None
    } else if project.disabled_services.values().flat_map(named_volumes).any(is_claim) {
        Some(Kept::InactiveProfile)
    } else {
        Some(Kept::Orphan)
    }
}

/// A pod cannot start without a claim that it lists, whether or not it mounts it.
pub fn kept_by_user(users: &[&Object], claim: &str) -> Option<Kept> {
    let user = users.iter().find(|user| volumes_of(pod_spec(user), claim).next().is_some())?;
    Some(Kept::InUse(format!("{} {}", user.kind.to_lowercase(), user.name)))
}

/// Whether a container mounts the claim. A workload also lists the claims of other services that
/// must be on its node.
pub fn mounts(workload: &Object, claim: &str) -> bool {
    let spec = pod_spec(workload);
    json::list(spec, "/containers")
        .iter()
        .flat_map(|container| json::list(container, "/volumeMounts"))
        .any(|mount| volumes_of(spec, claim).any(|name| name == json::text(mount, "/name")))
}

fn pod_spec(object: &Object) -> &Value {
    object.value.pointer("/spec/template/spec").unwrap_or(&object.value["spec"])
}

/// The names that a pod gives to the claim.
fn volumes_of<'a>(spec: &'a Value, claim: &'a str) -> impl Iterator<Item = &'a str> {
    json::list(spec, "/volumes")
        .iter()
        .filter(move |volume| json::text(volume, "/persistentVolumeClaim/claimName") == claim)
        .map(|volume| json::text(volume, "/name"))
}
