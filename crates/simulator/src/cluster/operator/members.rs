//! Membership changes, as `quorate join` and `quorate members remove` make them.

use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use quorate_client::v1;

use super::repeat;
use crate::cluster::Cluster;
use crate::cluster::programs::{Bootstrap, client_url, peer_url};
use crate::world::{Machine, trace};

/// Adds a master, starts it, and waits until it votes.
pub(in crate::cluster) async fn join(cluster: &Cluster, machine: &Arc<Machine>) -> Result<()> {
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
    repeat(&format!("{name} is added"), async || {
        match client.add_member(request.clone()).await {
            Ok(added) => Ok(added),
            // An earlier attempt may have succeeded.
            Err(error) => member().await.context(error),
        }
    })
    .await?;
    let members = [cluster.masters(), vec![Arc::clone(machine)]].concat();
    cluster.install_master(machine, &members, Bootstrap::Joiner)?;
    repeat(&format!("{name} is promoted"), async || {
        ensure!(!member().await?.learner, "it is a learner");
        Ok(())
    })
    .await?;
    trace::event("operator", &format!("{name} has joined"));
    Ok(())
}

pub(super) async fn replace(cluster: &Cluster, victim: &Arc<Machine>) -> Result<()> {
    let Some(spare) = cluster.spares.borrow_mut().pop() else { return Ok(()) };
    join(cluster, &spare).await?;
    let (client, name) = (cluster.client(0)?, &victim.name);
    // It may be needed for the quorum until it is removed, and exits when it learns that it was.
    victim.expect_exits();
    repeat(&format!("{name} is removed"), async || match client.remove_member(name).await {
        Err(error) if !error.is_not_found() => Err(error.into()),
        _ => Ok(()),
    })
    .await?;
    victim.uninstall();
    cluster.masters.borrow_mut().retain(|master| master.name != *name);
    trace::event("operator", &format!("{name} was removed"));
    Ok(())
}
