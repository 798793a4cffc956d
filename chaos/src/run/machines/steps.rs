//! Steps with machine faults: injects and heals each, waits for convergence, and records the
//! containers, rows and data directories.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use futures::future::try_join_all;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Pod;
use quorate_client::{Client, ListOptions};
use quorate_objects::{Typed, pod};
use quorate_testkit::machines::Lab;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::clients::Clients;
use super::guestbook::{self, PROJECTS};
use crate::evidence::{Container, ContainerSample, Evidence, Outage, TableRead};
use crate::faults::InjectedFault;
use crate::plan::{DATABASE_SUFFIX, Fault, MACHINES, Plan, Selector, Step};
use crate::run::converge::{goal, has_missed_goal};
use crate::run::observer;
use crate::run::progress::Progress;
use crate::run::window::pause;
use crate::workload::History;

/// Timeout of each convergence goal. After a boot, the front ends crash until their database is back,
/// and then wait out a back-off.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(120);
/// Pause before each check of a goal, because the checks start processes.
const CHECK_INTERVAL: Duration = Duration::from_millis(300);
/// How long before the end of an outage the machine's containers are listed.
const LISTING_MS: u64 = 1_000;

pub(super) struct Steps<'a> {
    pub(super) lab: &'a Lab,
    pub(super) client: Client,
    pub(super) clients: &'a Clients,
    pub(super) history: Arc<History>,
    pub(super) progress: &'a mut Progress,
    pub(super) interrupted: &'a CancellationToken,
    pub(super) evidence: &'a mut Evidence,
    pub(super) injected: &'a mut Vec<InjectedFault>,
}

impl Steps<'_> {
    /// Runs the steps until one does not converge.
    pub(super) async fn run(&mut self, plan: &Plan) -> Result<()> {
        let mut random = StdRng::seed_from_u64(plan.seed);
        self.settle("the start").await?;
        let found = &self.evidence.guestbook.directories;
        for project in PROJECTS.map(|project| project.name) {
            let is_found = found.iter().any(|directory| directory.project == project);
            ensure!(is_found, "failed to find the data directory of the project {project}");
        }
        for (number, step) in plan.steps.iter().enumerate() {
            if self.interrupted.is_cancelled() || has_missed_goal(self.evidence) {
                break;
            }
            self.step(number, step, &mut random).await?;
        }
        Ok(())
    }

    async fn step(&mut self, number: usize, step: &Step, random: &mut StdRng) -> Result<()> {
        let [fault] = &step.faults[..] else { bail!("a machine fault must be alone in its step") };
        let who = fault.machine().with_context(|| format!("{fault} is not a machine fault"))?;
        let machine = self.resolve(who, random).await?;
        let before = containers(self.lab, &MACHINES).await?;
        let from = self.history.clock.now();
        let mut injected = InjectedFault {
            fault: fault.to_string(),
            victims: vec![machine.clone()],
            from,
            until: from,
            ..InjectedFault::default()
        };
        let seconds = Duration::from_millis(step.hold_ms).as_secs_f32();
        let title = format!("step {}, {}", number + 1, injected.title());
        let title = if seconds > 0.0 { format!("{title} for {seconds} s") } else { title };
        let (totals, leader) = (self.history.meter.totals(), self.clients.leadership());
        self.progress.step(number + 1, &injected.title(), totals, leader);

        let during = self.inject_and_heal(fault, &machine, step.hold_ms).await;
        injected.until = self.history.clock.now();
        self.injected.push(injected);
        let during = during.with_context(|| title.clone())?;
        pause(step.rest_ms, self.interrupted).await;
        let after = self.settle(&title).await?;
        if let Some(during) = during {
            let pods = self.client.list(<Pod as Typed>::kind(), &ListOptions::default()).await?;
            let revision = pods.revision;
            let outage = Outage { fault: title, machine, before, during, after, revision };
            self.evidence.guestbook.outages.push(outage);
        }
        Ok(())
    }

    /// For a network outage, returns the containers that ran on the machine near its end.
    async fn inject_and_heal(
        &self,
        fault: &Fault,
        machine: &str,
        hold_ms: u64,
    ) -> Result<Option<Vec<Container>>> {
        let (lab, interrupted) = (self.lab, self.interrupted);
        match fault {
            Fault::CutMachine(_) => {
                lab.disconnect(machine).await?;
                pause(hold_ms.saturating_sub(LISTING_MS), interrupted).await;
                let (machines, rest) = ([machine], pause(hold_ms.min(LISTING_MS), interrupted));
                let (during, ()) = tokio::join!(containers(lab, &machines), rest);
                lab.connect(machine).await?;
                return during.map(Some);
            }
            Fault::KillMachine(_) => {
                lab.cut_power(machine).await?;
                pause(hold_ms, interrupted).await;
                lab.boot(&[machine]).await?;
            }
            _ => {
                lab.reboot(machine).await?;
                pause(hold_ms, interrupted).await;
            }
        }
        Ok(None)
    }

    async fn resolve(&self, who: &Selector, random: &mut StdRng) -> Result<String> {
        let (_, leader) = self.clients.leadership();
        let mut candidates = MACHINES.to_vec();
        match who {
            Selector::Named(name) => match name.strip_suffix(DATABASE_SUFFIX) {
                Some(project) => return self.database_machine(project).await,
                None => candidates.retain(|machine| machine == name),
            },
            Selector::Leader => candidates.retain(|machine| *machine == leader),
            Selector::Follower => candidates.retain(|machine| *machine != leader),
            _ => {}
        }
        let machine = candidates.choose(random).with_context(|| format!("no machine is {who}"))?;
        Ok((*machine).to_owned())
    }

    async fn database_machine(&self, project: &str) -> Result<String> {
        let options = ListOptions {
            namespace: project.to_owned(),
            labels: "compose.quorate.dev/service=db".to_owned(),
            ..ListOptions::default()
        };
        let pods: Vec<Pod> = self.client.list_as(&options).await?;
        let machine = pods.iter().find_map(pod::node_name).map(str::to_owned);
        machine.with_context(|| format!("the database of the project {project} has no node"))
    }

    /// Waits for convergence and records the state, also if a goal is missed. Returns the running
    /// containers.
    async fn settle(&mut self, after: &str) -> Result<Vec<Container>> {
        let (lab, client, clients) = (self.lab, &self.client, self.clients);
        let what = format!("the cluster is healthy and all pods are ready after {after}");
        goal(self.evidence, &what, CONVERGENCE_TIMEOUT, async || {
            sleep(CHECK_INTERVAL).await;
            check_pods(lab, client).await?;
            lab.check_health(&MACHINES).await
        })
        .await;
        let what = format!("both guestbooks accept entries on every machine after {after}");
        goal(self.evidence, &what, CONVERGENCE_TIMEOUT, async || {
            sleep(CHECK_INTERVAL).await;
            clients.write_everywhere().await
        })
        .await;
        for project in PROJECTS {
            let what = format!("the database of {} can be read after {after}", project.name);
            let read = goal(self.evidence, &what, CONVERGENCE_TIMEOUT, async || {
                let sent = self.history.clock.now();
                let rows = project.rows(lab).await?;
                let (project, after) = (project.name.to_owned(), after.to_owned());
                Ok(TableRead { project, after, sent, rows })
            })
            .await;
            self.evidence.guestbook.reads.extend(read);
        }
        for machine in MACHINES {
            let found = guestbook::data_directories(lab, machine, after).await?;
            self.evidence.guestbook.directories.extend(found);
        }
        let running = containers(lab, &MACHINES).await?;
        let sample = ContainerSample { at: self.history.clock.now(), containers: running.clone() };
        self.evidence.containers.push(sample);
        Ok(running)
    }
}

/// Checks that the guestbooks have exactly their replicas, all ready, and that Docker agrees.
async fn check_pods(lab: &Lab, client: &Client) -> Result<()> {
    let all: Vec<Pod> = client.list_as(&ListOptions::default()).await?;
    let name = |pod: &Pod| pod.metadata.name.clone().unwrap_or_default();
    if let Some(deleting) = all.iter().find(|pod| pod::is_deleting(pod)) {
        bail!("the pod {} is being deleted", name(deleting));
    }
    let mut replicas = Vec::new();
    for project in PROJECTS.map(|project| project.name) {
        let options = ListOptions { namespace: project.to_owned(), ..ListOptions::default() };
        let deployments: Vec<Deployment> = client.list_as(&options).await?;
        let wanted: i32 = deployments.iter().filter_map(|d| d.spec.replicas).sum();
        let own = all.iter().filter(|pod| pod.metadata.namespace.as_deref() == Some(project));
        let (ready, unready): (Vec<&Pod>, Vec<&Pod>) =
            own.filter(|pod| !pod::is_terminal(pod)).partition(|pod| pod::is_ready(pod));
        let unready: Vec<String> = unready.into_iter().map(name).collect();
        ensure!(
            unready.is_empty() && usize::try_from(wanted) == Ok(ready.len()),
            "{project} has {} ready pods of {wanted}; not ready: {unready:?}",
            ready.len()
        );
        replicas.extend(ready);
    }
    let running = containers(lab, &MACHINES).await?;
    let uids: BTreeSet<_> = all.iter().filter_map(|pod| pod.metadata.uid.as_ref()).collect();
    if let Some(orphan) = running.iter().find(|container| !uids.contains(&container.pod_uid)) {
        bail!("a container of the deleted pod {} runs on {}", orphan.pod, orphan.node);
    }
    for replica in replicas {
        let is_own = |c: &Container| replica.metadata.uid.as_ref() == Some(&c.pod_uid);
        let runs = running.iter().any(|container| is_own(container) && !container.name.is_empty());
        ensure!(runs, "the pod {} is ready, but its container does not run", name(replica));
    }
    Ok(())
}

/// The running containers of these machines.
async fn containers(lab: &Lab, machines: &[&str]) -> Result<Vec<Container>> {
    let all = try_join_all(machines.iter().map(|machine| lab.containers(machine))).await?;
    Ok(all.into_iter().flatten().map(observer::container).collect())
}
