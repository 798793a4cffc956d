//! What an operator does to the cluster. Membership changes are repeated until they are done; the
//! other actions may fail, as they would during a fault.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_chaos::run::wait_for;
use quorate_client::v1;
use quorate_encryption::Keys;

use super::Cluster;
use super::programs::{Bootstrap, client_url, peer_url};
use crate::plan::Action;
use crate::world::{Machine, trace};

/// Longer than the safety phase, so that a change that it holds up is done after it.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);

/// Carries out `action`, and records its outcome in the timeline.
///
/// # Errors
/// If a membership change could not be completed.
pub async fn act(cluster: &Cluster, action: Action, victim: &Arc<Machine>) -> Result<()> {
    let outcome = match action {
        Action::Replace => return replace(cluster, victim).await,
        Action::TransferLeadership => {
            cluster.client(0)?.transfer_leader(None).await.map(drop).map_err(Into::into)
        }
        Action::RotateKey => rotate_key(cluster).await,
        Action::Backup => {
            cluster.client_of(victim)?.create_backup().await.map(drop).map_err(Into::into)
        }
    };
    match outcome {
        Ok(()) => trace::event("operator", &format!("{action:?} succeeded")),
        Err(error) => trace::event_with_detail(
            "operator",
            &format!("{action:?} failed"),
            &format!("{error:#}"),
        ),
    }
    Ok(())
}

/// Adds a master, starts it, and waits until it votes.
pub(super) async fn join(cluster: &Cluster, machine: &Arc<Machine>) -> Result<()> {
    let (client, name) = (cluster.client(0)?, &machine.name);
    let request = v1::AddMemberRequest {
        name: name.clone(),
        peer_url: peer_url(machine),
        client_url: client_url(machine),
        learner: false,
    };
    let member = async || -> Result<v1::Member> {
        let members = client.members().await?;
        members.into_iter().find(|member| member.name == *name).context("it is not a member")
    };
    wait_for(&format!("{name} is added"), CHANGE_TIMEOUT, async || {
        match client.add_member(request.clone()).await {
            Ok(added) => Ok(added),
            // An earlier attempt may have succeeded.
            Err(error) => member().await.context(error),
        }
    })
    .await?;
    let members = [cluster.masters(), vec![Arc::clone(machine)]].concat();
    cluster.install_master(machine, &members, Bootstrap::Joiner)?;
    wait_for(&format!("{name} is promoted"), CHANGE_TIMEOUT, async || {
        ensure!(!member().await?.learner, "it is a learner");
        Ok(())
    })
    .await?;
    trace::event("operator", &format!("{name} has joined"));
    Ok(())
}

async fn replace(cluster: &Cluster, victim: &Arc<Machine>) -> Result<()> {
    let Some(spare) = cluster.spares.borrow_mut().pop() else { return Ok(()) };
    join(cluster, &spare).await?;
    let (client, name) = (cluster.client(0)?, &victim.name);
    // It may be needed for the quorum until it is removed, and exits when it learns that it was.
    victim.expect_exits();
    wait_for(&format!("{name} is removed"), CHANGE_TIMEOUT, async || {
        match client.remove_member(name).await {
            Err(error) if !error.is_not_found() => Err(error.into()),
            _ => Ok(()),
        }
    })
    .await?;
    victim.uninstall();
    cluster.masters.borrow_mut().retain(|master| master.name != *name);
    trace::event("operator", &format!("{name} was removed"));
    Ok(())
}

/// The calls of `quorate encryption rotate`.
async fn rotate_key(cluster: &Cluster) -> Result<()> {
    let any = cluster.client(0)?;
    let member_ids: Vec<u64> = any.members().await?.iter().map(|member| member.id).collect();
    let previous_key_id = any.encryption_status(false).await?.active_key;
    let masters = cluster.masters();
    let masters: Vec<_> = masters.iter().map(|it| cluster.client_of(it)).collect::<Result<_>>()?;
    let text = Keys::generate()?;
    let key_id = Keys::from_text(&text)?.ids().concat();
    cluster.keys.borrow_mut().push_str(&text);
    for master in &masters {
        master.install_encryption_key(text.clone()).await?;
    }
    let activate = v1::ActivateEncryptionKeyRequest {
        key_id: key_id.clone(),
        previous_key_id,
        member_ids: member_ids.clone(),
    };
    any.activate_encryption_key(activate).await?;
    any.reencrypt(key_id.clone()).await?;
    for master in &masters {
        master.erase_compacted().await?;
    }
    Ok(any.complete_encryption(v1::CompleteEncryptionRequest { key_id, member_ids }).await?)
}
