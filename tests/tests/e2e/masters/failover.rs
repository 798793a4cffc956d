//! End-to-end tests of master failures: no acknowledged write is lost, and no container restarts.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::cases;
use crate::suite::Case;
use anyhow::{Context as _, Result, bail, ensure};
use k8s_openapi::api::core::v1::ConfigMap;
use nix::sys::signal::Signal;
use quorate_client::{Client, ClientOptions, Event, WatchOptions, WriteOptions};
use quorate_objects::Typed;
use quorate_test_programs::writer::{self, Journal, Writers, config_map};
use quorate_testkit::docker::Container;
use quorate_testkit::{TestCluster, wait_for};
use serde_json::json;

use super::in_cluster::pods_leave_a_frozen_master;
use crate::support::{ClusterExt as _, manifests};

pub(super) fn cases() -> Vec<Case> {
    cases![
        // First: stalls in other cases raise the suspicion timeout.
        clients_leave_a_frozen_leader_before_any_timeout,
        no_acknowledged_write_is_lost_when_the_leader_is_killed,
        no_acknowledged_write_is_lost_when_the_leader_stalls,
        a_pause_of_all_masters_deposes_no_leader,
        a_planned_end_of_the_leader_fails_no_write,
        each_master_in_turn,
        a_new_client_passes_over_a_master_that_hangs,
        status_reports_the_successor_of_a_leader_that_has_just_frozen,
        pods_leave_a_frozen_master,
        a_minority_refuses_writes_promptly,
        all_masters_at_once,
        // Last: one master is left.
        the_majority_is_lost_for_good,
    ]
}

/// Two pods to watch: a master's death must not touch them.
async fn containers_under_watch(cluster: &TestCluster) -> Result<Vec<Container>> {
    cluster.apply(&manifests::deployment("steady", 2, json!({}))).await?;
    cluster.wait_pods_ready("app=steady", 2).await?;
    cluster.wait_no_leftover_containers().await?;
    cluster.containers().await
}

async fn unchanged(cluster: &TestCluster, before: &[Container]) -> Result<()> {
    let after = cluster.containers().await?;
    if before == after {
        return Ok(());
    }
    // Was it that a node was given up? A busy machine can do that, too.
    let events = ["get", "events", "-A", "--field-selector", "reason=NodeNotReady"];
    let events = cluster.quorate(&events).await;
    let events = events.map_or_else(|error| format!("{error:#}"), |output| output.to_string());
    bail!("containers before: {before:#?}\nand after: {after:#?}\n{events}")
}

/// Waits until `count` more writes have been acknowledged.
async fn more_writes(writers: &Writers, count: usize) -> Result<()> {
    let from = writers.journal().acknowledged.len();
    wait_for("acknowledged writes", Duration::from_secs(60), async || {
        let journal = writers.journal();
        let got = journal.acknowledged.len() - from;
        ensure!(got >= count, "{got} of {count}; refused: {:?}", journal.refused.last_key_value());
        Ok(())
    })
    .await
    .map(drop)
}

async fn no_acknowledged_write_is_lost_when_the_leader_is_killed(
    cluster: &TestCluster,
) -> Result<()> {
    let before = containers_under_watch(cluster).await?;
    let clients = (0..4).map(|_| cluster.client()).collect::<Result<_>>()?;
    let writers = Writers::start("killed", clients);
    more_writes(&writers, 100).await?;
    let leader = cluster.leader().await?;
    let moment = Instant::now();
    cluster.kill(&leader).await?;
    let delay = writers.wait_acknowledged_after(moment).await?;
    println!("  leader killed to next acknowledged write: {} ms", delay.as_millis());
    more_writes(&writers, 100).await?;
    // The first leader of a new cluster is no exception.
    let noticed =
        |name| cluster.log(name).is_ok_and(|log| log.contains("the leader's process exited"));
    ensure!(["m1", "m2", "m3"].into_iter().any(noticed), "only the election timeout has noticed");
    cluster.wait_leader(&leader).await?;
    let (label, journal) = writers.stop().await;
    ensure!(journal.unknown.is_empty(), "{:?}", journal.unknown);
    writer::check(&cluster.client()?, &label, &journal).await?;
    unchanged(cluster, &before).await?;
    cluster.heal().await?;
    // The one that was dead has caught up, and answers for itself.
    let reborn = cluster.client_of(&leader, Duration::from_secs(10))?;
    writer::check(&reborn, &label, &journal).await
}

async fn no_acknowledged_write_is_lost_when_the_leader_stalls(cluster: &TestCluster) -> Result<()> {
    let clients = (0..2).map(|_| cluster.client()).collect::<Result<_>>()?;
    let writers = Writers::start("stalled", clients);
    more_writes(&writers, 50).await?;
    let leader = cluster.leader().await?;
    cluster.signal(&leader, Signal::SIGSTOP)?;
    let next = cluster.wait_leader(&leader).await;
    let progress = more_writes(&writers, 50).await;
    cluster.signal(&leader, Signal::SIGCONT)?;
    let (next, ()) = (next?, progress?);
    // The old leader finds out, and follows.
    cluster
        .wait("the deposed leader follows", async || {
            let status = cluster.status_of(&leader).await?;
            ensure!(status.leader != leader && status.role == "follower", "{status:?}");
            Ok(())
        })
        .await?;
    let (label, journal) = writers.stop().await;
    writer::check(&cluster.client()?, &label, &journal).await?;
    ensure!(next != leader);
    Ok(())
}

/// How often the masters have logged that the leader is frozen.
fn frozen_leaders_detected(cluster: &TestCluster) -> Result<usize> {
    let count =
        |name| Ok(cluster.log(name)?.matches("the leader is frozen or unreachable").count());
    ["m1", "m2", "m3"].into_iter().map(count).sum()
}

async fn clients_leave_a_frozen_leader_before_any_timeout(cluster: &TestCluster) -> Result<()> {
    cluster.wait_ready().await?;
    let leader = cluster.leader().await?;
    let mut file = cluster.file()?;
    file.masters.sort_by_key(|master| master.name != leader);
    let client = || Client::from_cluster_file(&file, ClientOptions::default());
    let (connected, new) = (client()?, client()?);
    let create = async |client: &Client, name: &str| {
        client.create(&config_map(name, "frozen", "x"), &WriteOptions::default()).await
    };
    create(&connected, "before-freeze").await?;
    let detected = frozen_leaders_detected(cluster)?;
    cluster.signal(&leader, Signal::SIGSTOP)?;
    // Its threads run on until one of them has received the signal.
    let paused = async || cluster.is_paused(&leader).then_some(()).context("it is still running");
    cluster.wait("the leader has stopped", paused).await?;
    let (sent, unsent) = tokio::join!(create(&connected, "sent"), create(&new, "unsent"));
    let next = create(&connected, "after-freeze").await;
    cluster.signal(&leader, Signal::SIGCONT)?;
    sent.context("a write that the frozen leader received")?;
    unsent.context("a write that waited for its TLS handshake")?;
    next.context("the next write")?;
    ensure!(frozen_leaders_detected(cluster)? > detected, "only the election timeout has noticed");
    cluster.wait_ready().await
}

/// As when their virtual machine is paused: for longer than a frozen leader gets, and shorter than the
/// election timeout.
async fn a_pause_of_all_masters_deposes_no_leader(cluster: &TestCluster) -> Result<()> {
    let writers = Writers::start("paused", vec![cluster.client()?]);
    more_writes(&writers, 50).await?;
    let leader = cluster.leader().await?;
    let mut masters = cluster.file()?.masters;
    // The followers stop first, and resume first.
    masters.sort_by_key(|master| master.name == leader);
    let detected = frozen_leaders_detected(cluster)?;
    for _ in 0..3 {
        masters.iter().try_for_each(|master| cluster.signal(&master.name, Signal::SIGSTOP))?;
        tokio::time::sleep(Duration::from_millis(500)).await;
        masters.iter().try_for_each(|master| cluster.signal(&master.name, Signal::SIGCONT))?;
        more_writes(&writers, 50).await?;
    }
    writers.stop().await;
    ensure!(frozen_leaders_detected(cluster)? == detected, "the followers deposed the leader");
    Ok(())
}

async fn a_planned_end_of_the_leader_fails_no_write(cluster: &TestCluster) -> Result<()> {
    // Some are connected with the master that goes, others reach it through another one.
    let client = |begin: usize| {
        let mut file = cluster.file()?;
        file.masters.rotate_left(begin % 3);
        Ok(Client::from_cluster_file(&file, ClientOptions::default())?)
    };
    let writers = Writers::start("planned", (0..9).map(client).collect::<Result<_>>()?);
    for _ in 0..4 {
        more_writes(&writers, 100).await?;
        let leader = cluster.leader().await?;
        cluster.signal(&leader, Signal::SIGTERM)?;
        cluster.wait_exited(&leader).await?;
        more_writes(&writers, 100).await?;
        cluster.heal().await?;
    }
    let (label, journal) = writers.stop().await;
    ensure!(journal.refused.is_empty(), "{:?}", journal.refused);
    ensure!(journal.unknown.is_empty(), "{:?}", journal.unknown);
    writer::check(&cluster.client()?, &label, &journal).await
}

async fn each_master_in_turn(cluster: &TestCluster) -> Result<()> {
    let before = containers_under_watch(cluster).await?;
    let client = cluster.client()?;
    for (round, name) in ["m1", "m2", "m3"].into_iter().enumerate() {
        cluster.kill(name).await?;
        let map = config_map(&format!("turn-{round}"), "turn", "x");
        cluster
            .wait("a write without one master", async || {
                match client.create(&map, &WriteOptions::default()).await {
                    Err(error) if !error.is_already_exists() => Err(error.into()),
                    _ => Ok(()),
                }
            })
            .await?;
        cluster.ok(&["status"]).await?;
        if name == "m3" {
            let partial = ["2 of 3 masters made a backup", "m3 made none"];
            let back_up = async || cluster.quorate(&["backup", "now"]).await?.fails_with(&partial);
            cluster.wait("the others make backups", back_up).await?;
        }
        cluster.heal().await?;
    }
    unchanged(cluster, &before).await
}

/// Its kernel still accepts connections, and nothing more comes.
async fn a_new_client_passes_over_a_master_that_hangs(cluster: &TestCluster) -> Result<()> {
    let first = cluster.file()?.masters.remove(0).name;
    cluster.signal(&first, Signal::SIGSTOP)?;
    let led = cluster.wait_leader(&first).await;
    let created = cluster.quorate(&["create", "configmap", "passed-over"]).await;
    cluster.signal(&first, Signal::SIGCONT)?;
    led?;
    created?.ok().map(drop)
}

async fn status_reports_the_successor_of_a_leader_that_has_just_frozen(
    cluster: &TestCluster,
) -> Result<()> {
    let leader = cluster.leader().await?;
    cluster.signal(&leader, Signal::SIGSTOP)?;
    let status = cluster.quorate(&["status", "-o", "json"]).await;
    cluster.signal(&leader, Signal::SIGCONT)?;
    let status = status?.json()?;
    ensure!(status["quorum"] == true, "{status}");
    Ok(())
}

async fn a_minority_refuses_writes_promptly(cluster: &TestCluster) -> Result<()> {
    let before = containers_under_watch(cluster).await?;
    let leader = cluster.leader().await?;
    let followers: Vec<String> =
        cluster.file()?.masters.into_iter().map(|m| m.name).filter(|m| *m != leader).collect();
    for name in &followers {
        cluster.kill(name).await?;
    }
    // The survivor was the leader: a write must not be acknowledged by it alone, and the answer
    // says what is the matter.
    let manifest = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: minority}\n";
    let refused = cluster.quorate_with(&["create", "-f", "-"], Some(manifest)).await?;
    refused.within(Duration::from_secs(20))?.fails_with(&[])?;
    let status = cluster.quorate(&["status"]).await?.within(Duration::from_secs(20))?;
    let text = format!("{}{}", status.stdout, status.stderr).to_lowercase();
    ensure!(text.contains("majority") || text.contains("quorum"), "{status}");
    unchanged(cluster, &before).await?;
    cluster.heal().await?;
    unchanged(cluster, &before).await
}

async fn all_masters_at_once(cluster: &TestCluster) -> Result<()> {
    let before = containers_under_watch(cluster).await?;
    let writers = Writers::start("all", vec![cluster.client()?]);
    more_writes(&writers, 50).await?;
    for master in cluster.file()?.masters {
        cluster.kill(&master.name).await?;
    }
    unchanged(cluster, &before).await?;
    cluster.heal().await?;
    let (label, journal) = writers.stop().await;
    writer::check(&cluster.client()?, &label, &journal).await?;
    watch_from_the_first(cluster, &journal).await?;
    unchanged(cluster, &before).await
}

/// Whoever has watched goes on where it was, though no process remembers anything.
async fn watch_from_the_first(cluster: &TestCluster, journal: &Journal) -> Result<()> {
    let mut wanted: BTreeMap<u64, &String> =
        journal.acknowledged.iter().map(|(name, write)| (write.revision, name)).collect();
    let (revision, _) = wanted.pop_first().context("no write was acknowledged")?;
    for master in cluster.file()?.masters {
        let client = cluster.client_of(&master.name, Duration::from_secs(10))?;
        let options = WatchOptions { revision, ..WatchOptions::default() };
        let mut watch = client.watch(<ConfigMap as Typed>::kind(), options);
        let mut missing = wanted.clone();
        let all = async {
            while !missing.is_empty() {
                if let Event::Added(map) = watch.next().await? {
                    missing.remove(&map.revision);
                }
            }
            anyhow::Ok(())
        };
        let seen = tokio::time::timeout(Duration::from_secs(30), all).await;
        seen.with_context(|| master.name.clone())?.with_context(|| master.name)?;
    }
    Ok(())
}

async fn the_majority_is_lost_for_good(cluster: &TestCluster) -> Result<()> {
    let before = containers_under_watch(cluster).await?;
    let masters = cluster.file()?.masters;
    let [first, second, survivor] = &masters[..] else { bail!("three masters: {masters:?}") };
    // From here on, what is acknowledged is on the survivor's disk.
    cluster.kill(&first.name).await?;
    let writers = Writers::start("recovered", vec![cluster.client()?]);
    more_writes(&writers, 50).await?;
    let data_dir = survivor.data_dir.display().to_string();
    let recover = ["recover", "--data-dir", &data_dir];
    cluster.quorate(&recover).await?.fails_with(&["is in use by process"])?;
    cluster.kill(&survivor.name).await?;
    cluster.quorate(&recover).await?.fails_with(&[&second.name, "is still listening"])?;
    cluster.kill(&second.name).await?;
    cluster.ok(&recover).await?;
    cluster.start_again(&survivor.name)?;
    more_writes(&writers, 50).await?;
    let (label, journal) = writers.stop().await;
    writer::check(&cluster.client()?, &label, &journal).await?;
    // The agents obey it, and have touched nothing.
    cluster.ok(&["scale", "deployment/steady", "--replicas", "4"]).await?;
    cluster.wait_pods_ready("app=steady", 4).await?;
    let after = cluster.containers().await?;
    ensure!(before.iter().all(|old| after.contains(old)), "{before:#?}\nand after: {after:#?}");
    let status = cluster.json(&["status"]).await?;
    ensure!(status["quorum"] == true, "{status}");
    Ok(())
}
