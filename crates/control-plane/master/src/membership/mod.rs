//! The membership task: gives the planner what is declared and what `status` observes, executes its
//! steps while this master leads, and reports them as findings.

mod input;
mod roster;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_health::Subject;
use quorate_health::control_plane::codes::MEMBERSHIP_CHANGE;
use quorate_monitor::{Monitor, Report};
use quorate_planner::{Cluster, History, Plan, Role, Settings, Step, plan, successor};
use quorate_raftstore::{RaftStore, VoterChange};
use quorate_registry::Registry;
use quorate_store::{
    Consistency, MemberId, MemberStatus, Roster, Store as _, StoreError, StoreStatus, Term,
};
use tokio::time::{Instant, sleep};

use crate::args::MasterArgs;

const TICK: Duration = Duration::from_millis(200);
/// For this long after the members have changed, the leader does not wait for periodic verdicts.
const ATTENTIVE: Duration = Duration::from_secs(3);
/// The pause after a step that failed.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// A member lags if it has not stored what the leader had this long ago. A limit in entries would
/// miss a hung disk in a quiet cluster.
const MAX_LAG: Duration = Duration::from_secs(1);

/// Runs on every master until it is dropped.
pub(crate) fn run(
    args: &MasterArgs,
    store: Arc<RaftStore>,
    registry: Registry,
    monitor: Arc<Monitor>,
) -> impl Future<Output = ()> + use<> {
    let latest: Arc<Mutex<Cluster>> = Arc::default();
    let shared = Arc::clone(&latest);
    store.choose_successors_with(Arc::new(move |voter| successor(&shared.lock(), voter)));
    let settings =
        Settings { swap_after: args.standby_swap_after, remove_after: args.autopilot_remove_after };
    let (node_grace, start) = (Duration::from_secs(args.node_grace_seconds), Instant::now());
    let (history, indexes) = (History::default(), [(start, 0); 2]);
    let task =
        Task { store, registry, monitor, settings, node_grace, start, history, latest, indexes };
    Box::pin(task.run())
}

struct Task {
    store: Arc<RaftStore>,
    registry: Registry,
    monitor: Arc<Monitor>,
    settings: Settings,
    node_grace: Duration,
    start: Instant,
    history: History,
    /// The planner's last input.
    latest: Arc<Mutex<Cluster>>,
    /// Two samples of the last log index, at least [`MAX_LAG`] apart.
    indexes: [(Instant, u64); 2],
}

/// What makes the leader attentive: the members and their roles, and the first answer of a new one.
fn outline(status: &StoreStatus) -> Vec<(MemberId, Role, bool)> {
    let outline = |MemberStatus { member, matched_index, .. }: &MemberStatus| {
        (member.id, input::role(member), member.joining && matched_index.is_some())
    };
    status.members.iter().map(outline).collect()
}

impl Task {
    async fn run(mut self) {
        let (mut seen, mut changed_at, mut handled) = (None, None, None);
        loop {
            quorate_host::tick(TICK).await;
            let status = self.store.status();
            if self.indexes[1].0.elapsed() >= MAX_LAG {
                self.indexes = [self.indexes[1], (Instant::now(), status.last_index)];
            }
            let members = outline(&status);
            if seen.replace(members.clone()).is_some_and(|before| before != members) {
                changed_at = Some(Instant::now());
            }
            let is_attentive = status.leadership.ready.is_some()
                && changed_at.is_some_and(|at| at.elapsed() < ATTENTIVE);
            let report = match is_attentive {
                true => self.monitor.refresh().await,
                false => self.monitor.latest(),
            };
            if handled >= Some(report.at) {
                continue;
            }
            handled = Some(report.at);
            let mut decided = self.decide(&report).await;
            if !is_attentive && decided.is_some() {
                let report = self.monitor.refresh().await;
                (handled, decided) = (Some(report.at), self.decide(&report).await);
            }
            if let Some((term, step, text)) = decided {
                Box::pin(self.take(term, step, text)).await;
            }
        }
    }

    /// Records a report. Returns the step that is due with its description, if this master leads.
    async fn decide(&mut self, report: &Report) -> Option<(Term, Step, String)> {
        let (term, plan) = Box::pin(self.plan(report)).await.unwrap_or((0, Plan::Rest));
        self.show(match &plan {
            Plan::Step(_, text) | Plan::Wait(text) => Some(text),
            Plan::Rest => None,
        });
        let Plan::Step(step, text) = plan else { return None };
        Some((term, step, text))
    }

    fn show(&self, text: Option<&String>) {
        let finding =
            text.map(|it| MEMBERSHIP_CHANGE.finding(Subject::cluster(), it).with_remedy(""));
        self.monitor.set_own_findings("planner", Vec::from_iter(finding));
    }

    async fn plan(&mut self, report: &Report) -> Option<(Term, Plan)> {
        let stored = Roster::read(&*self.store, Consistency::Serializable).await.ok();
        let Some(stored) = stored.filter(|_| report.is_current && report.verdict.quorum) else {
            self.history.interrupt();
            return None;
        };
        let (status, verdict) = (self.store.status(), &report.verdict);
        self.monitor.set_own_findings("roster", roster::findings(&stored, &status));
        if !input::is_about(verdict, &status) {
            return None;
        }
        let term = status.leadership.ready;
        let mut roster = stored.clone();
        roster::follow(&mut roster, &status, verdict);
        if term.is_some() && roster != stored {
            let saved = Roster::update(&*self.store, |it| roster::follow(it, &status, verdict));
            if let Err(error) = saved.await {
                tracing::warn!(%error, "failed to save the roster of masters");
            }
        }
        let mut cluster =
            input::cluster(&status, verdict, &roster, self.settings, self.indexes[0].1);
        #[cfg(feature = "fault-injection")]
        crate::fault_injection::mislead_planner(&mut cluster);
        if term.is_some() {
            input::add_reach(&mut cluster, &self.registry, self.node_grace).await;
        }
        self.history.observe(&mut cluster, term, report.at.saturating_duration_since(self.start));
        let planned = term.map(|term| (term, plan(&cluster)));
        *self.latest.lock() = cluster;
        planned
    }

    async fn take(&mut self, term: Term, step: Step, text: String) {
        let outcome = self.execute(term, step.clone()).await;
        self.history.record(&step, outcome.is_ok(), self.start.elapsed());
        match outcome {
            Ok(()) => {
                tracing::info!(step = text, "changed the roles of the masters");
                self.show(None);
            }
            Err(error) => {
                tracing::warn!(step = text, %error, "failed to change the roles of the masters");
                self.show(Some(&format!("{text}; this has failed, and is retried: {error}")));
                sleep(RETRY_DELAY).await;
            }
        }
    }

    async fn execute(&self, term: Term, step: Step) -> Result<(), StoreError> {
        let masters = self.latest.lock().masters.clone();
        let voters = masters.iter().filter(|it| it.role == Role::Voter).map(|it| it.id);
        let same = VoterChange { before: BTreeSet::from_iter(voters), ..VoterChange::default() };
        let change = match step {
            Step::Swap { outgoing, incoming, is_unfit } => {
                VoterChange { incoming: vec![incoming], outgoing: Some(outgoing), is_unfit, ..same }
            }
            Step::Promote(incoming) => VoterChange { incoming, ..same },
            Step::Demote(id) => VoterChange { outgoing: Some(id), ..same },
            Step::Remove { lost, replacement } => {
                let shrinks = masters.iter().find(|it| it.id == lost && replacement.is_none());
                if let Some(master) = shrinks {
                    let record = |it: &mut Roster| roster::record_removal(it, &master.name);
                    Roster::update(&*self.store, record).await?;
                }
                return self.store.remove_as_leader(term, lost).await;
            }
            Step::TransferLeadership(to) => return self.store.transfer_as_leader(term, to).await,
        };
        self.store.change_voters(term, change).await
    }
}
