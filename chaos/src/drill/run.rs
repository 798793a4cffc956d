//! Runs a drill: one step after the other, until a probe is out of its limits.

use std::fmt::Write as _;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use parking_lot::Mutex;
use quorate_client::{Client, ClientError, v1};
use quorate_objects::Selector;
use quorate_objects::fault::{FaultKind, Scope};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::diagnosis::Incident;
use super::faults::{Choice, Chooser};
use super::limits::{self, Tally};
use super::nodes::Drain;
use super::plan::{DrillPlan, Probe, Step};
use super::pods::Pods;
use super::probe::{Environment, Prober};
use super::stop::{self, HEAL_TIMEOUT, POLL_INTERVAL};
use crate::faults::InjectedFault;
use crate::history::{Clock, Nanos, nanos};
use crate::invariants::{Outcome, Verdict};
use crate::plan::Plan;
use crate::report::{DrillReport, LeaderTerm, Report};

const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// How long a step waits for the cluster to accept its fault, as after an earlier one.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(30);

pub struct Drill {
    client: Client,
    plan: DrillPlan,
    clock: Clock,
    chooser: Chooser,
    probers: Vec<Arc<Prober>>,
    /// The revision of the last `chaos stop` before this drill.
    stop_revision: u64,
    _watch: AbortOnDropHandle<()>,
}

/// How a step ended, unless with an error.
enum Ending {
    Recovered,
    OutOfLimits,
    /// Says what is missing.
    NotRecovered(String),
}

/// What must be back after a fault.
struct Baseline {
    pods: usize,
    /// Counted only for faults of machines.
    masters: Option<usize>,
}

impl Drill {
    pub async fn prepare(
        client: Client,
        plan: DrillPlan,
        namespace: String,
        seed: u64,
        allow_outages: bool,
        environment: Environment,
    ) -> Result<Self> {
        let (clock, labels) = (Clock::start(), plan.target.labels());
        let (pods, watch) = Pods::watch(&client, &namespace, &labels, clock).await?;
        let matching =
            if labels.is_empty() { String::new() } else { format!(" that matches {labels:?}") };
        ensure!(
            pods.count_serving() > 0,
            "target: namespace {namespace} has no Ready pod{matching}; see `quorate get pods -n {namespace} --show-labels`"
        );
        let prober = |probe: &Probe| Prober::new(probe.clone(), environment.clone());
        let probers: Vec<_> = plan.probes.iter().map(prober).collect::<Result<_>>()?;
        let chooser = Chooser {
            client: client.clone(),
            drill: format!("{:08x}", rand::random::<u32>()),
            spared: probers.iter().filter_map(|prober| prober.fixed_host()).collect(),
            seed,
            namespace,
            pods,
            allow_outages,
        };
        Ok(Self { client, plan, clock, chooser, probers, stop_revision: 0, _watch: watch })
    }

    pub fn id(&self) -> &str {
        &self.chooser.drill
    }

    fn target(&self) -> String {
        match self.plan.target.labels().as_str() {
            "" => format!("namespace {}", self.chooser.namespace),
            labels => format!("{labels} in namespace {}", self.chooser.namespace),
        }
    }

    fn filter(&self) -> v1::FaultFilter {
        v1::FaultFilter {
            namespace: self.chooser.namespace.clone(),
            drill: self.id().to_owned(),
            faults_machines: self.plan.steps.iter().any(|step| step.fault.scope() != Scope::Pod),
        }
    }

    async fn aim_probes(&self, avoid: &[IpAddr]) -> Result<()> {
        // The nodes of pods that serve come first: the others may be down.
        let pods = &self.chooser.pods;
        let known = [pods.serving(&Selector::parse("")?), pods.all()].concat();
        let mut nodes: Vec<IpAddr> = known.iter().filter_map(|pod| pod.node_address).collect();
        if !avoid.is_empty() && nodes.iter().all(|node| avoid.contains(node)) {
            nodes.extend(super::nodes::ready_addresses(&self.client).await?);
        }
        for prober in &self.probers {
            prober.aim(&self.client, &self.chooser.namespace, &nodes, avoid).await?;
        }
        Ok(())
    }

    /// Checks every step against the cluster as it is now, and describes the drill.
    pub async fn preview(&self) -> Result<String> {
        self.aim_probes(&[]).await?;
        let (cluster, ready) =
            (self.client.status().await?.cluster_id, self.chooser.pods.count_serving());
        let mut text = format!(
            "Drill {} on cluster {cluster}, seed {}\nTarget: {} ({ready} Ready)\nProbes:\n",
            self.id(),
            self.chooser.seed,
            self.target()
        );
        for prober in &self.probers {
            let (probe, limits) = (&prober.probe, limits::describe(&prober.probe));
            writeln!(
                text,
                "  {}: {} every {:?}; {limits}",
                probe.name,
                prober.destination(),
                probe.interval()
            )?;
        }
        text.push_str(
            "Steps (if pods are replaced meanwhile, a step may hit others, or another node):",
        );
        for (index, step) in self.plan.steps.iter().enumerate() {
            let choice = self
                .chooser
                .choose(index, step)
                .await
                .with_context(|| format!("steps[{index}] ({})", step.fault))?;
            write!(
                text,
                "\n  {}. {}: {}",
                index + 1,
                describe(step, &choice),
                choice.describe_targets()
            )?;
            choice.notes.iter().try_for_each(|note| write!(text, "\n     Note: {note}"))?;
        }
        Ok(text)
    }

    pub async fn run(mut self, cancel: &CancellationToken) -> Report {
        let plan = Plan { seed: self.chooser.seed, ..Plan::default() };
        let mut report = Report::new(plan, Vec::new(), Vec::new());
        let mut details = DrillReport::new(self.id(), self.target(), self.clock.now());
        let leaders = Arc::new(Mutex::new(Vec::new()));
        let mut tasks = JoinSet::new();
        tasks.spawn(follow_leader(self.client.clone(), self.clock, Arc::clone(&leaders)));
        for prober in &self.probers {
            tasks.spawn(Arc::clone(prober).run(self.clock));
        }
        let result = Box::pin(self.run_steps(&mut report, &mut details, cancel)).await;
        tasks.shutdown().await;
        let judged = report.verdicts.len() / (self.probers.len() + 1);
        for (index, step) in self.plan.steps.iter().enumerate().skip(judged) {
            report.verdicts.extend(self.verdicts(index, step, None));
        }
        report.error = result.err().map(|error| format!("{error:#}"));
        (report.interrupted, report.windows) = (cancel.is_cancelled(), 1);
        report.leaders = std::mem::take(&mut *leaders.lock());
        details.ready_pods = self.chooser.pods.history();
        let series =
            self.probers.iter().map(|prober| (prober.probe.name.clone(), prober.meter.buckets()));
        report.set_drill(details, series.collect(), self.clock.now());
        report
    }

    async fn run_steps(
        &mut self,
        report: &mut Report,
        details: &mut DrillReport,
        cancel: &CancellationToken,
    ) -> Result<()> {
        self.stop_revision = self.client.list_faults(self.filter()).await?.stop_revision;
        report.masters =
            self.client.members().await?.into_iter().map(|member| member.name).collect();
        let baseline = Baseline { pods: self.chooser.pods.count_serving(), masters: None };
        let settled = self.settle(&baseline, &[], self.plan.rest * 3);
        let problem = match self.supervise(self.plan.rest, cancel, settled).await? {
            Ending::Recovered => None,
            Ending::OutOfLimits => self.violations(self.plan.rest).next(),
            Ending::NotRecovered(problem) => Some(problem),
        };
        if let Some(problem) = problem {
            bail!("the application does not work even without a fault: {problem}");
        }
        for (index, step) in self.plan.steps.clone().iter().enumerate() {
            let passed = self.run_step(index, step, report, details, cancel).await;
            if !passed.with_context(|| format!("step {} ({})", index + 1, step.fault))? {
                break;
            }
        }
        Ok(())
    }

    /// Returns whether the step passed.
    async fn run_step(
        &mut self,
        index: usize,
        step: &Step,
        report: &mut Report,
        details: &mut DrillReport,
        cancel: &CancellationToken,
    ) -> Result<bool> {
        let choice =
            cancel.run_until_cancelled(self.choose(index, step)).await.context("interrupted")??;
        self.aim_probes(&choice.cut_off).await?;
        let masters =
            if step.fault.scope() == Scope::Pod { None } else { Some(self.count_masters().await) };
        let baseline = Baseline { pods: self.chooser.pods.count_serving(), masters };
        self.active_faults().await?;
        ensure!(!cancel.is_cancelled(), "interrupted");
        eprintln!("{}. {}: {}", index + 1, describe(step, &choice), choice.describe_targets());
        self.probers.iter().for_each(|prober| *prober.tally() = Tally::default());
        let (started, mut healed) = (self.clock.now(), None);
        let begun = Instant::now();
        // Never abandoned halfway, so that healing finds every fault.
        let results = choice.inject(&self.client).await;
        let is_injected = results.iter().any(Result::is_ok);
        let ending = async {
            results.into_iter().collect::<Result<Vec<_>, ClientError>>()?;
            let work = async {
                self.await_deadline(step, &choice).await?;
                // A machine's clock may run a little faster than this one.
                if begun.elapsed() < step.duration().mul_f32(0.95) {
                    let seconds = begun.elapsed().as_secs();
                    eprintln!(
                        "Warning: the fault lasted only {seconds} s: its target ended, or its Fault was deleted"
                    );
                }
                healed = Some(self.clock.now());
                let machines = if masters.is_some() { choice.faults.as_slice() } else { &[] };
                self.settle(&baseline, machines, self.plan.recovery_timeout).await
            };
            self.supervise(step.duration() + self.plan.rest, cancel, work).await
        };
        let ending = Box::pin(ending).await;
        let verdicts = self.verdicts(index, step, ending.as_ref().ok());
        let passed = matches!(ending, Ok(Ending::Recovered));
        let healing =
            if passed { Ok(Vec::new()) } else { stop::heal(&self.client, self.filter()).await };
        report.verdicts.extend(verdicts);
        report.faults.push(InjectedFault {
            fault: describe(step, &choice),
            victims: choice.targets(),
            from: started,
            until: healed.unwrap_or(self.clock.now()),
            spares_nodes: step.fault.scope() == Scope::Master,
            turns_clock: false,
            skipped: (!is_injected).then(|| "it was refused".to_owned()),
        });
        if matches!(ending, Ok(Ending::OutOfLimits)) {
            let planned = step.duration() + self.plan.rest;
            let failing = self
                .probers
                .iter()
                .filter(|it| it.tally().too_many_errors(&it.probe, planned).is_some());
            let failures: Vec<Nanos> =
                failing.flat_map(|it| it.tally().failure_times.clone()).collect();
            let (victims, pods) = (&choice.victims, &self.chooser.pods.all());
            details.cause =
                Incident { kind: step.fault, started, victims, pods, failures: &failures }.cause();
            // The report should show the probes' recovery too, but that decides nothing.
            let _ = cancel
                .run_until_cancelled(tokio::time::timeout(
                    self.plan.rest * 2,
                    self.settle(&baseline, &[], self.plan.rest * 2),
                ))
                .await;
        }
        match (ending, healing) {
            (Err(error), Err(also)) => Err(anyhow!("{error:#}; {also:#}")),
            (ending, healing) => ending.and(healing).map(|_| passed),
        }
    }

    async fn choose(&self, index: usize, step: &Step) -> Result<Choice> {
        let deadline = Instant::now() + REFUSAL_TIMEOUT;
        loop {
            match self.chooser.choose(index, step).await {
                Err(_) if Instant::now() < deadline => sleep(Duration::from_secs(1)).await,
                result => return result,
            }
        }
    }

    fn violations(&self, planned: Duration) -> impl Iterator<Item = String> {
        self.probers.iter().filter_map(move |prober| {
            let violation = prober.tally().violation(&prober.probe, planned)?;
            Some(format!("probe {} ({}): {violation}", prober.probe.name, prober.destination()))
        })
    }

    /// Runs `work` until it ends, a probe is out of its limits, or the user interrupts.
    async fn supervise(
        &self,
        planned: Duration,
        cancel: &CancellationToken,
        work: impl Future<Output = Result<Ending>>,
    ) -> Result<Ending> {
        let violated = async {
            while self.violations(planned).next().is_none() {
                sleep(CHECK_INTERVAL).await;
            }
        };
        let ending = tokio::select! {
            () = cancel.cancelled() => bail!("interrupted"),
            () = violated => Ending::OutOfLimits,
            ending = work => ending?,
        };
        Ok(if self.violations(planned).next().is_some() { Ending::OutOfLimits } else { ending })
    }

    /// Whether any of the drill's faults is active; `None` if no master answers. Fails if one has ended
    /// early, or somebody has stopped the drill.
    async fn active_faults(&self) -> Result<Option<bool>> {
        let Ok(listed) = self.client.list_faults(self.filter()).await else { return Ok(None) };
        ensure!(
            listed.stop_revision <= self.stop_revision,
            "{} ran `quorate chaos stop`",
            listed.stopped_by
        );
        match listed.faults.iter().find(|it| !it.failure.is_empty()) {
            Some(fault) => bail!("{} ended early: {}", stop::title(fault), fault.failure),
            None => Ok(Some(!listed.faults.is_empty())),
        }
    }

    /// Waits until the machines have healed the step's faults.
    async fn await_deadline(&self, step: &Step, choice: &Choice) -> Result<()> {
        let deadline = Instant::now() + step.duration() + HEAL_TIMEOUT;
        let drained = choice.faults.first().filter(|_| step.fault == FaultKind::DrainNode);
        let mut drain = drained.map(|fault| Drain::of(&fault.target));
        while self.active_faults().await? != Some(false) {
            ensure!(
                Instant::now() < deadline,
                "no master confirms that the fault has ended; see `quorate status`"
            );
            if let Some(drain) = &mut drain {
                // What stays undone is reported below.
                let _ = drain.advance(&self.client).await;
            }
            sleep(POLL_INTERVAL).await;
        }
        match drain.as_ref().and_then(Drain::shortfall) {
            Some(shortfall) => bail!("the drain did not finish in its duration: {shortfall}"),
            None => Ok(()),
        }
    }

    async fn count_masters(&self) -> usize {
        let statuses = self.client.statuses().await;
        statuses
            .iter()
            .filter(|(_, status)| status.as_ref().is_ok_and(|it| !it.leader.is_empty()))
            .count()
    }

    /// Waits until everything has worked for the plan's `rest`. The cluster accepts a machine's fault
    /// again once that machine is back.
    async fn settle(
        &self,
        baseline: &Baseline,
        mut machines: &[v1::Fault],
        limit: Duration,
    ) -> Result<Ending> {
        let probes = || self.plan.probes.iter();
        // A request that hangs must have the time to fail, and every probe to send another.
        let rest = probes().map(|probe| probe.timeout).fold(self.plan.rest, Duration::max);
        let interval = probes().map(Probe::interval).max().unwrap_or_default();
        let (deadline, rest) = (Instant::now() + limit + rest + interval, nanos(rest));
        let mut good_since = self.clock.now();
        let mut problem = "a probe has not finished a request".to_owned();
        while Instant::now() < deadline {
            self.active_faults().await?;
            if let Some((fault, others)) = machines.split_first() {
                let accepted = self.client.check_fault(fault.clone()).await;
                if accepted.is_ok() && Some(self.count_masters().await) >= baseline.masters {
                    machines = others;
                }
                (good_since, problem) = (
                    self.clock.now(),
                    format!("{} is not back; see `quorate status`", fault.target),
                );
            }
            let ready = self.chooser.pods.count_serving();
            if ready < baseline.pods {
                (good_since, problem) =
                    (self.clock.now(), format!("only {ready} of {} pods are Ready", baseline.pods));
            }
            let mut have_succeeded = true;
            for prober in &self.probers {
                let tally = prober.tally();
                if let Some((_, last)) = tally.failing.filter(|(_, last)| *last > good_since) {
                    let error = tally.first_error.as_deref().unwrap_or_default();
                    (good_since, problem) = (
                        last,
                        format!(
                            "probe {} ({}) fails: {error}",
                            prober.probe.name,
                            prober.destination()
                        ),
                    );
                }
                have_succeeded &= tally.last_success > Some(good_since);
            }
            if have_succeeded && self.clock.now() >= good_since + rest {
                return Ok(Ending::Recovered);
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(Ending::NotRecovered(problem))
    }

    /// One verdict per probe, and one for the recovery. `ending` is `None` if the step was not completed.
    fn verdicts(&self, index: usize, step: &Step, ending: Option<&Ending>) -> Vec<Verdict> {
        let verdict = |what: &str, promise: String, outcome, checked| Verdict {
            name: format!("{}. {}: {what}", index + 1, step.fault),
            promise,
            outcome,
            checked,
            steps: None,
            longest_wait_ms: None,
        };
        let of_probe = |prober: &Arc<Prober>| {
            let tally = if ending.is_some() { prober.tally().clone() } else { Tally::default() };
            let outcome =
                match (tally.violation(&prober.probe, step.duration() + self.plan.rest), ending) {
                    (Some(violation), _) => Outcome::Violated(vec![violation]),
                    (None, Some(Ending::Recovered | Ending::NotRecovered(_))) => Outcome::Held,
                    (None, _) => Outcome::NotChecked,
                };
            let mut promise = format!("Limits: {}.", limits::describe(&prober.probe));
            if tally.requests > 0 {
                let (errors, recovery, slowest) =
                    (tally.errors, tally.recovery().as_secs_f64(), tally.slowest.as_millis());
                let _ = write!(
                    promise,
                    " Measured: errors {errors}, recovery {recovery:.1} s, slowest response {slowest} ms."
                );
            }
            verdict(&format!("probe {}", prober.probe.name), promise, outcome, tally.requests)
        };
        let limit = self.plan.recovery_timeout;
        let (outcome, checked) = match ending {
            Some(Ending::Recovered) => (Outcome::Held, 1),
            Some(Ending::NotRecovered(problem)) => {
                (Outcome::Violated(vec![format!("after {limit:?}, {problem}")]), 1)
            }
            _ => (Outcome::NotChecked, 0),
        };
        let promise = format!(
            "Within {limit:?} of the fault's end, as many pods are Ready as before, and all probes succeed."
        );
        self.probers
            .iter()
            .map(of_probe)
            .chain([verdict("recovery", promise, outcome, checked)])
            .collect()
    }
}

/// A step's fault with its strength and duration.
fn describe(step: &Step, choice: &Choice) -> String {
    let fault = choice.faults.first().cloned().unwrap_or_default();
    let strength = match step.fault {
        FaultKind::PacketLoss | FaultKind::MemoryPressure => format!(" of {}%", fault.percent),
        FaultKind::CpuPressure => format!(" (threads: {})", fault.threads),
        FaultKind::DiskPressure => format!(" of {} MiB in {:?}", fault.bytes >> 20, fault.path),
        FaultKind::CutNode if !fault.zone.is_empty() => format!(" of zone {}", fault.zone),
        _ => String::new(),
    };
    let duration =
        if step.fault.is_instant() { String::new() } else { format!(" for {:?}", step.duration()) };
    format!("{}{strength}{duration}", step.fault)
}

async fn follow_leader(client: Client, clock: Clock, terms: Arc<Mutex<Vec<LeaderTerm>>>) {
    loop {
        if let Some(status) = client.status().await.ok().filter(|status| !status.leader.is_empty())
        {
            let (now, mut terms) = (clock.now(), terms.lock());
            match terms.last_mut() {
                Some(last) if last.term == status.term => last.until = now,
                Some(last) if last.term > status.term => {}
                _ => terms.push(LeaderTerm {
                    term: status.term,
                    leader: status.leader,
                    from: now,
                    until: now,
                }),
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}
