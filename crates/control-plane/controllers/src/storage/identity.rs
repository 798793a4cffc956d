//! The masters' decisions about a PV's identity: it is superseded, it returns, or its loss is
//! accepted. Its node decides whether the data is there.

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use quorate_objects::storage::{self, ADOPTED};
use quorate_objects::volume_backup::{Lineage, RESTORED_FROM};
use quorate_objects::volume_identity::{
    ACCEPT_LOSS, Cause, Identity, LOSS, Loss, annotation, data_node, loss,
};

use crate::framework::context::Context;
use crate::framework::error::ControllerError;

/// Updates the PV's identity, or else the copy of its loss in the PVC. Returns whether the PV changed.
pub(super) async fn reconcile(
    context: &Context,
    volume: &PersistentVolume,
    is_released: bool,
) -> Result<bool, ControllerError> {
    let claim = storage::claim_ref(volume).and_then(|claim| {
        context.get::<PersistentVolumeClaim>(claim.namespace.as_deref()?, claim.name.as_deref()?)
    });
    let Some(claim) = claim.filter(|claim| storage::is_bound_to(volume, claim)) else {
        return Ok(false);
    };
    let is_current = storage::volume_of(&claim) == volume.metadata.name.as_deref();
    if (is_current || is_released)
        && let Some(changed) = decide(volume, &claim, is_current)
    {
        context.update(&changed).await?;
        return Ok(true);
    }
    let text = loss(volume).and_then(|loss| serde_json::to_string(&loss).ok());
    let is_copied = annotation(&claim.metadata, LOSS) == text.as_deref()
        && annotation(&claim.metadata, ACCEPT_LOSS).is_none();
    if is_current && !is_copied {
        let mut claim = PersistentVolumeClaim::clone(&claim);
        let annotations = claim.metadata.annotations.get_or_insert_default();
        annotations.retain(|name, _| name != LOSS && name != ACCEPT_LOSS);
        annotations.extend(text.map(|text| (LOSS.to_owned(), text)));
        context.update(&claim).await?;
    }
    Ok(false)
}

/// The PV as it must become. Unless it `is_current`, its PVC has left it for another.
fn decide(
    volume: &PersistentVolume,
    claim: &PersistentVolumeClaim,
    is_current: bool,
) -> Option<PersistentVolume> {
    let node = data_node(volume)?;
    let known = Identity::of(volume);
    let (mut identity, mut changed) = (known.clone(), volume.clone());
    let is_stale = known.loss.as_ref().is_some_and(|loss| loss.cause == Cause::Stale);
    let accepted = annotation(&claim.metadata, ACCEPT_LOSS);
    if !is_current {
        identity.superseded.clone_from(&claim.metadata.uid);
        identity.revived = false;
        identity.loss.take_if(|_| is_stale);
    } else if let Some(loss) = known.loss.as_ref().filter(|it| Some(it.id.as_str()) == accepted) {
        let (node, directory) = (known.node.clone(), known.directory.clone());
        identity = Identity { node, directory, revived: true, ..Identity::unused() };
        Lineage::starting_at(&loss.id).store(&mut changed);
        changed.metadata.annotations.get_or_insert_default().remove(RESTORED_FROM);
    } else if known.superseded.is_some() && !is_stale {
        // `compose up` adopts a Docker volume by its name, which is nobody's choice of this copy.
        if annotation(&claim.metadata, ADOPTED).is_some() && known.superseded != claim.metadata.uid
        {
            let id = format!("adopted-{}", claim.metadata.uid.as_deref().unwrap_or_default());
            identity.loss = Some(Loss { id, cause: Cause::Stale, node });
        } else {
            (identity.superseded, identity.revived) = (None, true);
        }
    }
    identity.store(&mut changed);
    (identity != known).then_some(changed)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn claim(uid: &str, annotations: Value) -> PersistentVolumeClaim {
        let metadata = json!({"uid": uid, "annotations": annotations});
        serde_json::from_value(json!({"metadata": metadata})).unwrap()
    }

    fn volume(loss: Option<Loss>) -> PersistentVolume {
        let (mark, node) = (Some("m".to_owned()), Some("n1".to_owned()));
        let mut volume = PersistentVolume::default();
        Identity { mark, node, loss, ..Identity::default() }.store(&mut volume);
        volume
    }

    #[test]
    fn acceptance_covers_one_loss() {
        let lost = volume(Some(Loss { id: "2".into(), cause: Cause::Missing, node: "n1".into() }));
        assert_eq!(decide(&lost, &claim("c", json!({ACCEPT_LOSS: "1"})), true), None);
        let accepting = claim("c", json!({ACCEPT_LOSS: "2"}));
        let accepted = decide(&lost, &accepting, true).unwrap();
        assert!(Identity::of(&accepted).unused && loss(&accepted).is_none());
        assert_ne!(Lineage::of(&accepted), Lineage::of(&lost));
        assert_eq!(decide(&accepted, &accepting, true), None);
    }

    #[test]
    fn superseded_returns_only_by_choice() {
        let left = decide(&volume(None), &claim("c", json!({})), false).unwrap();
        for chooser in [claim("c", json!({ADOPTED: "v"})), claim("other", json!({}))] {
            assert!(Identity::of(&decide(&left, &chooser, true).unwrap()).revived);
        }
        let adopting = claim("other", json!({ADOPTED: "v"}));
        let stale = decide(&left, &adopting, true).unwrap();
        assert_eq!(loss(&stale).unwrap().cause, Cause::Stale);
        assert_eq!(decide(&stale, &adopting, true), None);
    }
}
