//! The steps that undo a finished restore: the PVC gets back the volume that the restore replaced.

use std::sync::Arc;

use k8s_openapi::api::core::v1::PersistentVolume;
use quorate_objects::volume_backup::REPLACED_BY;
use quorate_objects::{storage, volume_access, volume_identity};

use super::{Claim, holder, name_of, only_claim, ready_node, record, source_of, volume_of};
use crate::operations::runner::{Run, Step, StepError, StepResult};
use crate::storage::{replaced_by, swap_back};

pub(crate) fn steps() -> Vec<Step> {
    vec![
        Step::new("Prepare", prepare),
        Step::new("Switch", switch).commits().undo(holder::release),
        Step::new("Release", holder::release),
    ]
}

/// The PV that the operation returns to.
fn previous(run: &Run, claim: &Claim) -> StepResult<Arc<PersistentVolume>> {
    let name = run.status().next.unwrap_or_default();
    let volume = run.context().get::<PersistentVolume>("", &name);
    let volume = volume
        .filter(|it| it.metadata.deletion_timestamp.is_none() && storage::is_bound_to(it, claim));
    volume.ok_or_else(|| StepError::Aborted(format!("the previous volume, pv/{name}, was deleted")))
}

async fn prepare(run: Run) -> StepResult {
    let (context, claim) = (run.context(), only_claim(&run)?);
    if volume_access::hold_of(&claim).is_some() {
        return Err(StepError::failed("the PVC is being moved or restored"));
    }
    let nothing = || StepError::failed("no restore has replaced the PVC's last volume");
    let name = volume_of(context, &claim)
        .and_then(|it| replaced_by(&it).map(str::to_owned))
        .ok_or_else(nothing)?;
    run.set(|status| {
        (status.next, status.sources) = (Some(name), vec![source_of(context, &claim)])
    });
    let volume = previous(&run, &claim)?;
    if volume.metadata.annotations.as_ref().is_none_or(|all| !all.contains_key(REPLACED_BY)) {
        return Err(nothing());
    }
    if let Some(loss) = volume_identity::loss(&volume) {
        return Err(StepError::Failed(format!("the previous volume cannot be used: {loss}")));
    }
    let node = volume_access::local_node(&volume);
    node.map_or(Ok(()), |name| ready_node(context, name).map(drop))
}

async fn switch(run: Run) -> StepResult {
    record::change(&run, |record, _| record.restored_changed = None).await?;
    holder::hold(&run, &*only_claim(&run)?).await?;
    let claim = only_claim(&run)?;
    Box::pin(swap_back(run.context(), &claim, &*previous(&run, &claim)?)).await?;
    let left = run.status().sources.pop().unwrap_or_default().volume;
    run.report(format!(
        "{} has its previous volume again; the other is kept as pv/{left}",
        name_of(&claim)
    ));
    Ok(())
}
