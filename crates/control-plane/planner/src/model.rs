//! The planner's input and output.

use std::time::Duration;

pub type Id = u64;

/// Each recent demotion multiplies the time that a master waits before it votes again.
const BACKOFF_FACTOR: u32 = 4;

/// Zero turns either off.
#[derive(Clone, Copy, Debug, Default)]
pub struct Settings {
    pub swap_after: Duration,
    pub remove_after: Duration,
}

impl Settings {
    /// A shorter fault does not make a master unstable, and a shorter recovery does not make it stable.
    pub(crate) fn settle(self) -> Duration {
        self.swap_after / 6
    }

    /// The swap delay after the first demotion, and longer after each further one.
    pub(crate) fn backoff(self, demotions: u32) -> Duration {
        self.swap_after.saturating_mul(BACKOFF_FACTOR.saturating_pow(demotions.saturating_sub(1)))
    }
}

/// What a member is at present.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    #[default]
    Voter,
    /// A learner that may get a vote, whatever it was declared.
    Standby,
    /// A learner that was added to become a voter.
    Joining,
    /// Any other learner. The planner leaves it alone.
    Learner,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Presence {
    /// Some master is in contact with it.
    #[default]
    Running,
    /// Its machine refuses connections.
    Stopped,
    /// Its machine is down, or behind a partition.
    Silent,
}

#[derive(Clone, Debug, Default)]
pub struct Master {
    pub id: Id,
    pub name: String,
    pub role: Role,
    /// `None` if it has never said so.
    pub declared_standby: Option<bool>,
    /// Empty if it has none.
    pub zone: String,
    pub priority: u32,
    /// Whether it counts towards the tolerance.
    pub is_serving: bool,
    /// Why it is not healthy: it does not serve, lags, or has an alarm.
    pub problem: Option<String>,
    pub presence: Presence,
    /// The masters that do not answer it.
    pub unreachable: Vec<Id>,
    /// Whether it receives the heartbeats of as many nodes as the leader.
    pub reaches_nodes: bool,
    /// Whether it last lost its vote for being lost or unfit.
    pub was_unfit: bool,
    pub past: Past,
}

impl Master {
    pub(crate) fn votes(&self) -> bool {
        self.role == Role::Voter
    }

    /// Without a declaration, its present role is taken for it, so that nothing moves.
    pub(crate) fn is_declared_standby(&self) -> bool {
        self.declared_standby.unwrap_or(self.role == Role::Standby)
    }

    pub(crate) fn is_linked_to(&self, other: &Self) -> bool {
        !self.unreachable.contains(&other.id) && !other.unreachable.contains(&self.id)
    }
}

/// How long a master has been in its state. [`crate::History`] fills it in.
#[derive(Clone, Copy, Debug, Default)]
pub struct Past {
    pub healthy_for: Duration,
    /// Fit means healthy, and linked to all voters that serve.
    pub fit_for: Duration,
    pub unfit_for: Duration,
    /// Fit without any interruption, and in reach of the nodes.
    pub able_to_lead_for: Duration,
    pub lost_for: Duration,
    /// How often it has recently lost its vote for being unfit, and how long ago it last did.
    pub demotions: u32,
    pub demoted_ago: Duration,
    /// Recent transfers of leadership to it.
    pub transfers: u32,
    /// `None` if its arrival was not observed, or it has already replaced a removed master.
    pub joined_ago: Option<Duration>,
}

/// A cluster with a quorum, and no membership change in progress.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    pub masters: Vec<Master>,
    pub leader: Id,
    /// The stored number of voters.
    pub seats: usize,
    pub settings: Settings,
}

impl Cluster {
    pub(crate) fn with_role(&self, role: Role) -> impl Iterator<Item = &Master> + Clone {
        self.masters.iter().filter(move |it| it.role == role)
    }

    /// A serving voter to which `master` has no link.
    fn missed_by(&self, master: &Master) -> Option<&Master> {
        self.with_role(Role::Voter).find(|it| it.is_serving && !it.is_linked_to(master))
    }

    pub(crate) fn is_fit(&self, master: &Master) -> bool {
        master.problem.is_none() && self.missed_by(master).is_none()
    }

    /// A clause about `master`, unless it is fit.
    pub(crate) fn why_unfit(&self, master: &Master) -> Option<String> {
        let missed = || Some(format!("has no link to {}", self.missed_by(master)?.name));
        Some(format!("{} {}", master.name, master.problem.clone().or_else(missed)?))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// `incoming` gets the vote of `outgoing`, which becomes a standby.
    Swap {
        outgoing: Id,
        incoming: Id,
        is_unfit: bool,
    },
    Promote(Vec<Id>),
    Demote(Id),
    /// `replacement` has joined since it was lost.
    Remove {
        lost: Id,
        replacement: Option<Id>,
    },
    TransferLeadership(Id),
}

/// The texts are for `quorate status`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Plan {
    /// All is as declared, or nothing can be done about it.
    Rest,
    Wait(String),
    Step(Step, String),
}

impl Plan {
    /// The first step, or else the first reason to wait.
    pub(crate) fn first(plans: impl IntoIterator<Item = Self>) -> Self {
        let mut first = Self::Rest;
        for plan in plans {
            match plan {
                Self::Step(..) => return plan,
                Self::Wait(_) if first == Self::Rest => first = plan,
                _ => {}
            }
        }
        first
    }
}

/// "in 12 s", unless `elapsed` has reached `needed`.
pub(crate) fn countdown(elapsed: Duration, needed: Duration) -> Option<String> {
    let left = needed.checked_sub(elapsed).filter(|left| !left.is_zero())?;
    Some(format!("in {} s", left.as_millis().div_ceil(1000)))
}
