//! Admission of Operations. The leader carries one out with its own rights, so its author needs the
//! permissions to make the same changes.

use quorate_objects::Typed as _;
use quorate_objects::own::GROUP;
use quorate_objects::own::operation::{Operation, Work};
use quorate_objects::pod_network::SETTINGS_NAME;
use quorate_registry::RegistryError;
use serde_json::Value;

use super::{Attributes, Auth, User, refusal};

const CLAIMS: &str = "persistentvolumeclaims";

pub(super) fn check(auth: &Auth, user: &User, new: &Value) -> Result<(), RegistryError> {
    let operation =
        Operation::from_value(new).map_err(|error| RegistryError::Internal(error.to_string()))?;
    let core = |verb: &str, resource: &str, name: &str| Attributes {
        verb: verb.into(),
        resource: resource.into(),
        namespace: operation.namespace().into(),
        name: name.into(),
        ..Attributes::default()
    };
    // Either verb lets a user make the same request with an annotation of the PVC.
    let may_patch = |name: &str| auth.authorize(user, &core("patch", CLAIMS, name)).allowed;
    let claims = operation.spec.work.claims().iter();
    let is_request = matches!(operation.spec.work, Work::BackUpVolume(_) | Work::RestoreVolume(_));
    let claims = claims.filter(|name| !(is_request && may_patch(name)));
    let mut needed: Vec<_> = claims.map(|name| core("update", CLAIMS, name)).collect();
    match &operation.spec.work {
        Work::BackUpVolume(_)
        | Work::RestoreVolume(_)
        | Work::UndoRestore { .. }
        | Work::CheckBackups { .. } => {}
        Work::PruneBackups { remove, .. } => {
            let volumes = remove.iter().flatten().filter_map(|name| name.strip_prefix("pv/"));
            needed.extend(volumes.map(|name| Attributes {
                namespace: String::new(),
                ..core("delete", "persistentvolumes", name)
            }));
        }
        Work::MoveVolumes(_) => {
            needed.extend(["create", "delete"].map(|verb| core(verb, "pods", "")));
            // Its plan looks at the whole cluster.
            needed.push(Attributes {
                namespace: String::new(),
                ..core("list", "persistentvolumes", "")
            });
        }
        Work::EncryptNetwork { .. } | Work::DecryptNetwork { .. } => {
            needed.push(core("patch", "configmaps", SETTINGS_NAME))
        }
        _ => needed.push(Attributes {
            group: GROUP.into(),
            namespace: String::new(),
            ..core("update", "masters", "")
        }),
    }
    let lacking = needed.iter().find(|wanted| !auth.authorize(user, wanted).allowed);
    let Some(wanted) = lacking else { return Ok(()) };
    let text =
        format!("this type of operation needs further permissions: {}", refusal(user, wanted));
    Err(RegistryError::Forbidden(text))
}
