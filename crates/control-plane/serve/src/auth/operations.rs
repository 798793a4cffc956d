//! Admission of Operations. The leader carries one out with its own rights, so its author needs the
//! permissions to make the same changes.

use quorate_objects::Typed as _;
use quorate_objects::own::GROUP;
use quorate_objects::own::operation::{Operation, Type};
use quorate_objects::pod_network::SETTINGS_NAME;
use quorate_registry::RegistryError;
use serde_json::Value;

use super::{Attributes, Auth, User, refusal};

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
    let claims = operation.spec.claims().iter();
    let mut needed: Vec<_> =
        claims.map(|name| core("update", "persistentvolumeclaims", name)).collect();
    match operation.spec.type_ {
        Some(Type::BackUpVolume | Type::RestoreVolume | Type::UndoRestore | Type::CheckBackups) => {
        }
        Some(Type::PruneBackups) => {
            let volumes =
                operation.spec.remove.iter().flatten().filter_map(|name| name.strip_prefix("pv/"));
            needed.extend(volumes.map(|name| Attributes {
                namespace: String::new(),
                ..core("delete", "persistentvolumes", name)
            }));
        }
        Some(Type::MoveVolumes) => {
            needed.extend(["create", "delete"].map(|verb| core(verb, "pods", "")));
            // Its plan looks at the whole cluster.
            needed.push(Attributes {
                namespace: String::new(),
                ..core("list", "persistentvolumes", "")
            });
        }
        Some(Type::EncryptNetwork | Type::DecryptNetwork) => {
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
