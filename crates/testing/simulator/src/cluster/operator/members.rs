//! Membership changes, as `quorate join` and `quorate members remove` make them.

use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use quorate_client::v1;

use super::repeat;
use crate::cluster::Cluster;
use crate::cluster::programs::{Bootstrap, client_url, peer_url};
use crate::plan::Role;
use crate::world::{Machine, trace};

/// In the error of a master that is started without having been added.
const NOT_A_MEMBER: &str = "is not a member of its cluster";

/// Adds a master, starts it, and waits until it has its role.
pub(in crate::cluster) async fn join(cluster: &Cluster, machine: &Arc<Machine>) -> Result<()> {
    let (client, name) = (cluster.client(0)?, &machine.name);
    let role = cluster.role(machine);
    let request = v1::AddMemberRequest {
        name: name.clone(),
        peer_url: peer_url(machine),
        client_url: client_url(machine),
        learner: role != Role::Voter,
    };
    let member = async || -> Result<v1::Member> {
        let members = client.members().await?;
        members.into_iter().find(|member| member.name == *name).context("it is not a member")
    };
    // Returns whether the cluster has acknowledged the addition.
    let add = async || match client.add_member(request.clone()).await {
        Ok(_) => Ok(true),
        // An earlier attempt may have succeeded.
        Err(error) => member().await.map(|_| false).context(error),
    };
    let is_acknowledged = repeat(&format!("{name} is added"), async || add().await).await?;
    // A master also lists a member whose addition is not committed, and may yet be lost. The new
    // master then exits, and tells the operator to add it.
    let was_refused = || !is_acknowledged && machine.excuse_exits(NOT_A_MEMBER);
    let members = [cluster.masters(), vec![Arc::clone(machine)]].concat();
    cluster.install_master(machine, &members, Bootstrap::Joiner)?;
    repeat(&format!("{name} has its role"), async || {
        if was_refused() {
            add().await?;
        }
        let listed = member().await?;
        ensure!(!listed.learner || listed.standby || role == Role::Learner, "it is a learner");
        Ok(())
    })
    .await?;
    // It may have been refused once more while it was being added.
    was_refused();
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
