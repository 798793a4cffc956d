//! The history of observations, from which the planner gets its durations and backoffs.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::model::{Cluster, Id, Master, Past, Presence, Role, Settings, Step};

const MAX_DEMOTIONS: u32 = 3;
/// Demotions are forgotten after this many swap delays without another.
const FORGET_DEMOTIONS_FACTOR: u32 = 120;
const MAX_TRANSFERS: u32 = 5;
const FORGET_TRANSFERS: Duration = Duration::from_mins(10);
/// After a longer gap, nothing is known to have lasted.
const MAX_GAP: Duration = Duration::from_secs(20);

/// What one master has observed. Followers count demotions too, so backoffs outlast a leader. Times count
/// from any fixed instant.
#[derive(Default)]
pub struct History {
    /// The term in which this master led at the last observation, and the time of that.
    last: Option<(u64, Duration)>,
    records: BTreeMap<Id, Record>,
}

#[derive(Default)]
struct Record {
    role: Role,
    health: Streak,
    fitness: Streak,
    ability_to_lead: Streak,
    presence: Streak,
    demotions: u32,
    demoted_at: Duration,
    transfers: u32,
    transferred_at: Duration,
    joined_at: Option<Duration>,
}

/// Since when a condition has held, or has failed.
#[derive(Clone, Copy, Default)]
struct Streak {
    holds_since: Duration,
    fails_since: Option<Duration>,
}

impl Streak {
    fn new(now: Duration) -> Self {
        Self { holds_since: now, fails_since: None }
    }

    /// Returns for how long it has held, with failures shorter than `grace`; and for how long it has failed.
    fn observe(&mut self, holds: bool, grace: Duration, now: Duration) -> (Duration, Duration) {
        self.fails_since = (!holds).then(|| self.fails_since.unwrap_or(now));
        let failed_for = self.fails_since.map(|since| now.saturating_sub(since));
        if failed_for.is_some_and(|failed_for| failed_for >= grace) {
            self.holds_since = now;
        }
        (now.saturating_sub(self.holds_since), failed_for.unwrap_or_default())
    }
}

impl Record {
    fn follow_role(&mut self, master: &Master, settings: Settings, now: Duration) {
        let forget = settings.swap_after.saturating_mul(FORGET_DEMOTIONS_FACTOR);
        if now.saturating_sub(self.demoted_at) >= forget {
            self.demotions = 0;
        }
        if now.saturating_sub(self.transferred_at) >= FORGET_TRANSFERS {
            self.transfers = 0;
        }
        if self.role == master.role {
            return;
        }
        if self.role == Role::Voter && master.was_unfit {
            (self.demotions, self.demoted_at) = ((self.demotions + 1).min(MAX_DEMOTIONS), now);
            self.health = Streak::new(now);
        }
        (self.role, self.fitness) = (master.role, Streak::new(now));
    }
}

impl History {
    /// Records `cluster`, and fills in each master's [`Past`]. `term` is set while this master leads;
    /// each new leader counts the durations from its election.
    pub fn observe(&mut self, cluster: &mut Cluster, term: Option<u64>, now: Duration) {
        let is_continued = self.last.is_some_and(|(earlier, at)| {
            Some(earlier) == term && now.saturating_sub(at) <= MAX_GAP
        });
        self.last = term.map(|term| (term, now));
        let joined_at = (!self.records.is_empty()).then_some(now);
        let mut known = std::mem::take(&mut self.records);
        let (settings, new) = (cluster.settings, Streak::new(now));
        for at in 0..cluster.masters.len() {
            let master = &cluster.masters[at];
            let (role, is_new) = (master.role, !known.contains_key(&master.id));
            let mut it =
                known.remove(&master.id).unwrap_or(Record { role, joined_at, ..Record::default() });
            if is_new || !is_continued {
                (it.health, it.fitness, it.ability_to_lead, it.presence) = (new, new, new, new);
            }
            it.follow_role(master, settings, now);
            let is_fit = cluster.is_fit(master);
            let (fit_for, unfit_for) = it.fitness.observe(is_fit, settings.settle(), now);
            let (is_able, is_running) =
                (is_fit && master.reaches_nodes, master.presence == Presence::Running);
            let past = Past {
                healthy_for: it.health.observe(master.problem.is_none(), settings.settle(), now).0,
                fit_for,
                unfit_for,
                able_to_lead_for: it.ability_to_lead.observe(is_able, Duration::ZERO, now).0,
                lost_for: it.presence.observe(is_running, Duration::ZERO, now).1,
                demotions: it.demotions,
                demoted_ago: now.saturating_sub(it.demoted_at),
                transfers: it.transfers,
                joined_ago: it.joined_at.map(|at| now.saturating_sub(at)),
            };
            self.records.insert(master.id, it);
            cluster.masters[at].past = past;
        }
    }

    /// Call when the cluster could not be observed, or had no quorum.
    pub fn interrupt(&mut self) {
        self.last = None;
    }

    /// Records an attempted step. A transfer counts even if it failed, because it has paused the writes.
    pub fn record(&mut self, step: &Step, has_succeeded: bool, now: Duration) {
        match *step {
            Step::TransferLeadership(to) => {
                if let Some(it) = self.records.get_mut(&to) {
                    (it.transfers, it.transferred_at) =
                        ((it.transfers + 1).min(MAX_TRANSFERS), now);
                    it.ability_to_lead = Streak::new(now);
                }
            }
            // One new master replaces one lost master.
            Step::Remove { replacement: Some(id), .. } if has_succeeded => {
                self.records.entry(id).and_modify(|it| it.joined_at = None);
            }
            _ => {}
        }
    }
}
