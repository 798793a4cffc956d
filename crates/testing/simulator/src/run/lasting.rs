//! The findings phase: a calm period, and then faults that each last until the masters name them.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use quorate_chaos::damage::{self, DamageKind, OlderFiles};
use quorate_chaos::health::{Effect, HealthRecorder, Master};
use quorate_client::{Client, PatchOptions, PatchType};
use quorate_objects::kinds;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::{Record, faults};
use crate::cluster::{Cluster, SCRUB_INTERVAL};
use crate::plan::{Lasting, LastingFault, Plan};
use crate::world::{Condition, Imposed, Machine, listen, trace};

const RECEIVER_PORT: u16 = 8080;
/// How long a fault lasts after it was named, for the check of the tolerance.
const HOLD: Duration = Duration::from_secs(3);
/// From the start of a scrub until the other masters report its result. Shorter than the pause
/// between two scrubs.
const REPORT_MARGIN: Duration = Duration::from_secs(6);
const WRITE_INTERVAL: Duration = Duration::from_millis(500);

pub(super) async fn inject_all(
    cluster: &Cluster,
    plan: &Plan,
    health: &mut HealthRecorder,
    record: &mut Record,
) -> Result<()> {
    if plan.lasting.is_empty() {
        return Ok(());
    }
    trace::event("run", "findings phase");
    let (masters, client) = (masters(cluster)?, cluster.client(0)?);
    let mut writer = JoinSet::new();
    writer.spawn_local(keep_writing(cluster.client(1)?));
    health.wait_healed(&masters, "the start").await;
    let socket = listen(SocketAddr::new(cluster.workstation.address, RECEIVER_PORT)).await?;
    health.stay_calm(&client, socket, || 0).await?;
    for fault in &plan.lasting {
        let (effect, victims, mut imposed) = inject(cluster, fault, record)?;
        let who = format!("fault {}", fault.number);
        let what = format!("{:?} on {}", fault.what, victims.join(", "));
        trace::event(&who, &what);
        record.faults.push(fault.number);
        let title = format!("{who}, {what}");
        health.follow(&masters, &title, effect, &victims, HOLD).await;
        // A damaged master may restart itself until its repair is over.
        if !matches!(effect, Effect::Damaged(_)) {
            imposed.clear();
            trace::event_with_detail(&who, "healed", &what);
        }
        health.wait_healed(&masters, &title).await;
    }
    health.remove_receiver(&client).await
}

pub(super) fn masters(cluster: &Cluster) -> Result<Vec<Master>> {
    let connect = |it: &Arc<Machine>| cluster.client_of(it).map(|client| (it.name.clone(), client));
    cluster.masters().iter().map(connect).collect()
}

/// Returns the fault's effect, the names of its victims, and what heals it when dropped.
fn inject(
    cluster: &Cluster,
    fault: &LastingFault,
    record: &mut Record,
) -> Result<(Effect, Vec<String>, Vec<Imposed>)> {
    let mut machines = match fault.what {
        Lasting::One(_, Effect::NodeDown) => cluster.nodes.clone(),
        _ => cluster.masters(),
    };
    let first = fault.choice % machines.len();
    machines.rotate_left(first);
    let victim = &machines[0];
    let (effect, condition, count) = match fault.what {
        Lasting::One(kind, effect) => {
            let condition = faults::condition_of(cluster, kind, victim, fault.choice);
            (effect, condition.context("an operator's action does not last")?, 1)
        }
        Lasting::Majority(stop) => (Effect::Down, Condition::Down(stop), machines.len() / 2 + 1),
        Lasting::LatentDamage(class) => {
            let (data, older) = (victim.data_directory(), OlderFiles::default());
            let (kind, seed) = (Some(DamageKind::ZeroAll), u64::try_from(fault.choice)?);
            let damage = damage::inflict(&data, &older, Some(class), kind, seed)?;
            record.damages.push(damage.with_context(|| format!("no {class:?} file to damage"))?);
            victim.flush_disk()?;
            (Effect::Damaged(SCRUB_INTERVAL + REPORT_MARGIN), Condition::Damaged, 1)
        }
    };
    let mut names: Vec<String> = machines[..count].iter().map(|it| it.name.clone()).collect();
    if let (Effect::LinkDown, Condition::Link { peers, .. }) = (effect, &condition) {
        let other_end = machines.iter().find(|it| peers.contains(&it.address));
        names.extend(other_end.map(|it| it.name.clone()));
    }
    let imposed = machines[..count].iter().map(|it| it.impose(condition.clone())).collect();
    Ok((effect, names, imposed))
}

/// A disk fault has no effect until the next write.
async fn keep_writing(client: Client) {
    let options = PatchOptions::default();
    loop {
        let serial = rand::random::<u64>().to_string();
        let patch = json!({"metadata": {"annotations": {"serial": serial}}});
        let write =
            client.patch(&kinds::NAMESPACE, "", "default", PatchType::Merge, &patch, &options);
        // It may fail during a fault.
        drop(Box::pin(write).await);
        sleep(WRITE_INTERVAL).await;
    }
}
