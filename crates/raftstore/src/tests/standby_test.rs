//! Cluster tests of changes of the voters.

use std::collections::BTreeMap;
use std::sync::Arc;

use openraft::ChangeMembers;
use quorate_store::{Consistency, Member, NewMember, Roster, Store as _, StoreError};

use crate::raft::types::{MemberInfo, MemberNode, Membership, Payload};
use crate::tests::cluster_test::{Cluster, holds, until};
use crate::{Starting, VoterChange};

/// Starts three voters, and up to two standbys.
pub(super) async fn start(standbys: usize) -> Cluster {
    let mut cluster = Cluster::start(move |options| {
        options.standby = matches!(options.name.as_str(), "m4" | "m5");
        options.join = options.standby;
        options.election_timeout = std::time::Duration::from_secs(1);
    })
    .await;
    for i in 3..3 + standbys {
        let new = NewMember { learner: true, ..cluster.one_more("http") };
        cluster.store(0).member_add(new).await.unwrap();
        cluster.restart(i).await;
        wait_standby(&cluster, i).await;
    }
    cluster
}

fn members(cluster: &Cluster, i: usize) -> Vec<Member> {
    cluster.store(i).status().members.into_iter().map(|status| status.member).collect()
}

/// Waits until all running members see three voters, and member `standby` as a standby.
async fn wait_standby(cluster: &Cluster, standby: usize) {
    let agrees = |i| {
        let all = members(cluster, i);
        all.get(standby).is_some_and(|member| member.standby)
            && all.iter().filter(|member| !member.learner).count() == 3
    };
    holds("it is a standby", || cluster.alive().into_iter().all(agrees)).await;
}

/// Has the leader swap member `incoming` in for `outgoing`.
async fn swap(cluster: &Cluster, outgoing: usize, incoming: usize) -> Result<(), StoreError> {
    let (leader, term) = cluster.leader().await;
    let all = members(cluster, leader);
    let change = VoterChange {
        before: all.iter().filter(|it| !it.learner).map(|it| it.id).collect(),
        incoming: vec![all[incoming].id],
        outgoing: Some(all[outgoing].id),
        is_unfit: true,
    };
    cluster.store(leader).change_voters(term, change).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_of_five_serve_after_three_leaders_die() {
    let mut cluster = start(2).await;
    let mut dead = Vec::new();
    for (key, standby) in [("a", Some(3)), ("b", Some(4)), ("c", None)] {
        let (leader, _) = cluster.leader().await;
        cluster.put(leader, key, "v").await.unwrap();
        cluster.kill(leader);
        dead.push(leader);
        if let Some(standby) = standby {
            until("the swap", async || swap(&cluster, leader, standby).await.ok()).await;
            wait_standby(&cluster, leader).await;
        }
    }
    let (leader, _) = cluster.leader().await;
    cluster.put(leader, "d", "v").await.unwrap();
    for key in ["a", "b", "c", "d"] {
        assert!(cluster.get(cluster.other_than(leader), key).await.is_some());
    }
    // The first one gets no vote until it has returned.
    swap(&cluster, dead[2], dead[0]).await.unwrap_err();
    cluster.restart(dead[0]).await;
    until("the swap", async || swap(&cluster, dead[2], dead[0]).await.ok()).await;
    wait_standby(&cluster, dead[2]).await;
    cluster.equal_hashes().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removed_voter_passes_its_vote_on() {
    let cluster = start(1).await;
    let (leader, _) = cluster.leader().await;
    let (id, standby) = (cluster.store(leader).id(), cluster.store(3).id());
    for i in 0..4 {
        cluster.store(i).choose_successors_with(Arc::new(move |_| Some(standby)));
    }
    cluster.store(3).member_remove(id).await.unwrap();
    holds("three voters remain", || {
        let all = members(&cluster, 3);
        all.len() == 3 && all.iter().all(|member| !member.learner)
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn promoting_a_standby_adds_a_seat() {
    let cluster = start(1).await;
    cluster.promote(3).await;
    let roster = Roster::read(&*cluster.store(0), Consistency::Linearizable).await;
    assert_eq!(roster.unwrap().voters, 4);
    cluster.stop().await;
}

/// Leaves the state after a leader has died in joint consensus, and the outgoing voter was elected.
async fn abandon_change(cluster: &Cluster, leader: usize, incoming: Option<u64>) {
    let abandoned = cluster.on(leader, move |store| async move {
        let _changing = store.members.changing.lock().await;
        let stored = store.raft_metrics().membership_config;
        let mut nodes = BTreeMap::new();
        for (id, info) in stored.membership().nodes() {
            let info = MemberInfo { standby: true, ..MemberInfo::clone(info) };
            nodes.insert(*id, MemberNode::new(info));
        }
        store.raft.change_membership(ChangeMembers::SetNodes(nodes.clone()), true).await.unwrap();
        let old = stored.membership().get_joint_config()[0].clone();
        let new = old.iter().copied().filter(|id| *id != store.id()).chain(incoming).collect();
        let joint = Membership::new(vec![old, new], nodes).unwrap();
        store.raft.append_membership(joint, Payload::Blank, []).await.unwrap();
    });
    Box::pin(abandoned).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outgoing_leader_completes_change_and_steps_down() {
    for is_demotion in [false, true] {
        let cluster = start(1).await;
        if is_demotion {
            cluster.promote(3).await;
        }
        let (leader, _) = cluster.leader().await;
        abandon_change(&cluster, leader, (!is_demotion).then(|| cluster.store(3).id())).await;
        wait_standby(&cluster, leader).await;
        until("a voter leads", async || (cluster.leader().await.0 != leader).then_some(())).await;
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_member_calls_the_others() {
    let mut cluster = start(0).await;
    cluster.settled().await;
    cluster.kill(2);
    let is_heard = holds("it is known to wait", || {
        let expected = ("m3".to_owned(), "waiting for free disk space".to_owned());
        cluster.store(0).recent_callers().contains(&expected)
    });
    Starting::WaitingForDiskSpace.during(&cluster.options(2), is_heard).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_keeps_standbys() {
    let cluster = start(1).await;
    // Members show a membership before it is committed, and a snapshot holds only what is.
    cluster.put(0, "k", "v").await.unwrap();
    let (_, image) = cluster.snapshot(0).await;
    let mut new = Cluster::empty("http", |options| options.cluster_id = "restored".into());
    new.one_more("http");
    let file = new.dir.path().join("snapshot");
    std::fs::write(&file, image).unwrap();
    for i in 0..4 {
        crate::restore(&file, &new.options(i), false).await.unwrap();
        new.restart(i).await;
    }
    new.put(3, "k", "v").await.unwrap();
    wait_standby(&new, 3).await;
    cluster.stop().await;
    new.stop().await;
}
