//! Convergence phase. After all faults are healed, waits for the cluster to recover and records its
//! final state.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use quorate_client::ListOptions;
use quorate_objects::Kind;
use quorate_objects::kinds::kinds;
use quorate_testkit::wait_for;
use tonic::transport::ClientTlsConfig;

use super::observer;
use super::{Window, pods};
use crate::damage::FULL_TOLERANCE;
use crate::etcd::Etcd;
use crate::evidence::{Convergence, Evidence, MemberContents};
use crate::target::Target;
use crate::workload::{LOCKS, RunningClients};

/// Timeout of each convergence goal, once all faults are healed.
pub const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout of the remaining goals after one has been missed.
const TIMEOUT_AFTER_MISS: Duration = Duration::from_secs(2);

impl Window<'_> {
    /// Everything is healed: the cluster must reach its goals, and shows what it holds.
    pub(super) async fn settle(&mut self, running: &mut RunningClients) -> Result<()> {
        if let Some(links) = self.target.cluster().links() {
            links.heal();
        }
        self.target.heal_disks();
        // `quorate up` may start processes before it records them.
        self.target.fault_state().begin(true);
        let target = self.target.clone();
        self.goal("every process runs, a master leads, nodes are ready", async || {
            target.cluster().heal().await
        })
        .await;
        self.target.fault_state().begin(false);
        self.goal("the leader does its work", async || {
            let leader = target.leader().await?;
            let work = target.observer_of(&leader)?.status().await?.leader_work_running;
            ensure!(
                work,
                "{leader} is the leader, but its scheduler and controllers are not running"
            );
            Ok(())
        })
        .await;
        running.stop_clients().await;
        let client = self.target.client(0)?;
        let history = Arc::clone(&self.history);
        let mark = async || history.mark(&client, target.etcd(0)?).await;
        let marker = self.goal("a write is acknowledged", mark).await;
        let marker = marker.context("no write was acknowledged after all faults were healed")?;
        self.goal("every watcher has seen the last write", async || history.check_watched(marker))
            .await;
        let room = self.room;
        self.goal("pods are what was asked for", async || {
            pods::fit(&target, room).await?;
            pods::settled(&target).await
        })
        .await;
        if self.target.docker {
            let jobs = self.goal("every Job is complete", async || pods::jobs(&target).await).await;
            self.evidence.jobs = jobs.unwrap_or_default();
        }
        if let Some(mut etcd) = target.etcd(0)? {
            self.goal("locks of clients that are gone are free", async || {
                let held = etcd.count(LOCKS).await?;
                ensure!(held == 0, "{held} locks are still held");
                Ok(())
            })
            .await;
        }
        if !has_missed_goal(&self.evidence) {
            self.wait_for_no_findings("all faults").await?;
        }
        // Last, when next to nothing writes: members are asked one after another.
        self.members().await;
        history.read_back(&client, target.etcd(0)?).await?;
        self.final_state().await
    }

    /// Waits until a damaged master has repaired itself. Also compares the replicas, because a later
    /// repair would hide a difference.
    pub(super) async fn wait_for_repair(&mut self) -> Result<()> {
        let target = self.target.clone();
        let recovered = async || {
            target.has_full_tolerance().await?;
            hashes(&target).await
        };
        let members = self.goal(FULL_TOLERANCE, recovered).await;
        self.evidence.members.extend(members.unwrap_or_default());
        ensure!(!has_missed_goal(&self.evidence), "the cluster did not recover from the damage");
        Ok(())
    }

    /// Everything that every member holds, at the same revision.
    async fn members(&mut self) {
        let target = self.target.clone();
        let mut members = Vec::new();
        self.goal("all members are at the same revision", async || {
            members = contents(&target).await?;
            let hashes = hashes(&target).await?;
            let parts = kinds().len() + usize::from(!hashes.is_empty());
            members.extend(hashes);
            let revisions: BTreeSet<_> = members.iter().map(|m| (&m.part, m.revision)).collect();
            let seen: BTreeSet<_> = members.iter().map(|m| (&m.member, m.revision)).collect();
            ensure!(revisions.len() == parts, "members are at different revisions: {seen:?}");
            Ok(())
        })
        .await;
        self.evidence.members.extend(members);
    }

    async fn final_state(&mut self) -> Result<()> {
        let client = self.target.client(0)?;
        let options = ListOptions::default();
        self.evidence.nodes = pods::offers(&client).await?;
        if !self.target.docker {
            return Ok(());
        }
        // Before and after: a container's pod may end, or have begun, while containers are listed.
        let before: Vec<Pod> = client.list_as(&options).await?;
        self.evidence.final_containers = observer::all_containers(&self.target).await?;
        let after: Vec<Pod> = client.list_as(&options).await?;
        let uids = before.into_iter().chain(after).filter_map(|pod| pod.metadata.uid);
        self.evidence.final_pods = Some(uids.collect());
        Ok(())
    }

    async fn goal<T>(&mut self, what: &str, check: impl AsyncFnMut() -> Result<T>) -> Option<T> {
        goal(&mut self.evidence, what, CONVERGENCE_TIMEOUT, check).await
    }
}

/// Waits for something that must come about, and records how long it took. `None` if it is missed.
pub async fn goal<T>(
    evidence: &mut Evidence,
    what: &str,
    timeout: Duration,
    check: impl AsyncFnMut() -> Result<T>,
) -> Option<T> {
    let start = Instant::now();
    // The verdict is clear after one miss, and what follows depends on what is missing.
    let limit = if has_missed_goal(evidence) { TIMEOUT_AFTER_MISS } else { timeout };
    let reached = wait_for(what, limit, check).await;
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    evidence.convergence.push(Convergence {
        what: what.to_owned(),
        took_ms: reached.is_ok().then(|| millis(start.elapsed())),
        limit_ms: millis(limit),
        missing: reached.as_ref().err().map(|error| format!("{error:#}")).unwrap_or_default(),
    });
    reached.ok().map(|(value, _)| value)
}

/// Whether a goal was not reached in time.
#[must_use]
pub fn has_missed_goal(evidence: &Evidence) -> bool {
    evidence.convergence.iter().any(|goal| goal.took_ms.is_none())
}

/// A hash of all keys of every member, whoever wrote them, at one revision. Empty without a client
/// of etcd's API, and in somebody else's cluster, whose store may be too large to be read in passing.
async fn hashes(target: &Target) -> Result<Vec<MemberContents>> {
    if !target.is_ours() || target.etcd(0)?.is_none() {
        return Ok(Vec::new());
    }
    let file = target.cluster().file_behind_links()?;
    let tls = file.tls()?.map(|tls| tls.client());
    let masters: Vec<_> =
        file.masters.into_iter().map(|master| (master.name, master.url)).collect();
    hashes_of(&masters, tls.as_ref()).await
}

/// A hash of all keys of each of these masters, given by name and URL, at one revision.
///
/// # Errors
/// If one does not answer, or has not reached the revision of the first.
pub async fn hashes_of(
    masters: &[(String, String)],
    tls: Option<&ClientTlsConfig>,
) -> Result<Vec<MemberContents>> {
    let unsigned = |number: i64| u64::try_from(number).unwrap_or(0);
    let (mut all, mut revision) = (Vec::new(), 0);
    for (name, url) in masters {
        let answer = Etcd::hash_kv(url, tls, revision).await?;
        // The next one is asked for the same, and refuses as long as it has not come so far.
        revision = answer.hash_revision;
        let (at, compacted) = (unsigned(revision), unsigned(answer.compact_revision));
        all.push(MemberContents::of_hash(name, at, compacted, answer.hash));
    }
    Ok(all)
}

/// All objects that every member holds, in parts by kind.
async fn contents(target: &Target) -> Result<Vec<MemberContents>> {
    let mut all = Vec::new();
    for master in &target.masters() {
        let client = target.observer_of(master)?;
        for kind in kinds() {
            all.push(contents_of(&client, master, kind).await?);
        }
    }
    Ok(all)
}

async fn contents_of(
    client: &quorate_client::Client,
    master: &str,
    kind: &Kind,
) -> Result<MemberContents> {
    let options = ListOptions { stale: true, ..ListOptions::default() };
    let list = client.list(kind, &options).await?;
    let digest = |object: &quorate_client::Object| {
        use std::hash::{DefaultHasher, Hash as _, Hasher as _};
        let mut hasher = DefaultHasher::new();
        object.value.to_string().hash(&mut hasher);
        format!("{}@{}", hasher.finish(), object.revision)
    };
    let items = list.items.iter();
    Ok(MemberContents {
        member: master.to_owned(),
        part: kind.kind.to_owned(),
        revision: list.revision,
        contents: items.map(|o| (format!("{}/{}", o.namespace, o.name), digest(o))).collect(),
    })
}
