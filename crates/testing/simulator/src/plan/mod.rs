//! The plan of a run: everything that a seed decides before the world starts.

mod damage;
mod lasting;
mod zones;

use std::ops::RangeInclusive;

use anyhow::{Result, bail};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::world::{Direction, DiskFault, LinkFault, Physics, Stop, Threads};
pub use damage::{DamageFault, Situation};
pub use lasting::{Lasting, LastingFault};
pub use zones::{Placement, Role, SWAP_AFTER_MS, ZONES};

/// The length of the safety phase.
pub const SAFETY_PHASE_MS: u64 = 20_000;
/// After this long without a fault, no earlier one can still cause an election.
pub const CALM_MS: u64 = 3_000;
/// The disk damages of a run that has other faults too, and of one that has none.
const MIXED_DAMAGES: usize = 4;
const DENSE_DAMAGES: usize = 25;
/// The faults of a findings phase.
const LASTING_FAULTS: usize = 3;

/// Whom a link fault separates its victim from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peers {
    Everybody,
    Masters,
    OneMaster,
    Clients,
    /// The masters and nodes outside the victim's zone.
    OtherZones,
}

/// What an operator does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    TransferLeadership,
    /// Adds a new master, then removes the victim.
    Replace,
    RotateKey,
    RotateCa,
    Backup,
    /// Changes a namespace, and restores it from a snapshot.
    Restore,
    /// Finalizes an upgrade, which changes nothing.
    Finalize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Stop(Stop),
    Freeze(Threads),
    Link(LinkFault, Direction, Peers),
    Disk(DiskFault),
    EmptyDisk,
    Clock { seconds: i64 },
    Operator(Action),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Victim {
    Leader,
    Follower,
    AllMasters,
    Node,
    /// The masters and the node of one zone.
    Zone,
    /// The leader, as soon as it is in a joint configuration.
    SwappingLeader,
}

#[derive(Clone, Copy, Debug)]
pub struct Fault {
    /// Its position in the whole plan, by which `--only` selects it.
    pub number: usize,
    pub kind: Kind,
    pub victim: Victim,
    /// Chooses among the machines that fit.
    pub choice: usize,
    /// From the start of its step.
    pub delay_ms: u64,
    pub hold_ms: u64,
}

impl Fault {
    /// Whether the leader keeps running and reaching a quorum, so that it must not be deposed.
    pub fn spares_leader(&self) -> bool {
        let is_minor = matches!(self.victim, Victim::Follower | Victim::Node);
        match self.kind {
            Kind::Operator(_) => false,
            Kind::Clock { .. } | Kind::Freeze(Threads::Main) => true,
            _ => is_minor,
        }
    }
}

/// Faults that overlap, followed by a time without any.
#[derive(Clone, Debug)]
pub struct Step {
    pub faults: Vec<Fault>,
    /// The whole step, whichever of its faults are injected.
    pub length_ms: u64,
}

/// How the cluster is created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Founding {
    /// All masters start with the same `--initial-masters`.
    List,
    /// As `quorate init` and `quorate join` do it: one master founds it, and the others join.
    Init,
}

/// What makes a short run reach code that is rare in production.
#[derive(Clone, Copy, Debug)]
pub struct StoreSettings {
    /// The log entries between two snapshots, if not the default.
    pub snapshot_every: Option<u64>,
    /// `--autopilot-remove-after`.
    pub autopilot_seconds: Option<u64>,
}

#[derive(Clone, Debug)]
pub struct Plan {
    pub masters: usize,
    pub nodes: usize,
    /// One for each master, voters first. Empty without zones.
    pub placements: Vec<Placement>,
    /// Whether the leader's zone is lost before the safety phase.
    pub loses_zone: bool,
    pub founding: Founding,
    pub store: StoreSettings,
    pub clients: u32,
    /// A client's pause between two requests.
    pub pause_ms: u64,
    pub physics: Physics,
    pub steps: Vec<Step>,
    pub damages: Vec<DamageFault>,
    pub lasting: Vec<LastingFault>,
    /// Chooses a master that is cut off from the others in the liveness phase.
    pub isolated: Option<usize>,
}

impl Plan {
    pub fn new(seed: u64) -> Self {
        let random = &mut StdRng::seed_from_u64(seed);
        let mut plan = Self {
            masters: pick(random, [3, 3, 3, 5]),
            nodes: pick(random, [1, 2, 3]),
            placements: Vec::new(),
            loses_zone: false,
            founding: pick(random, [Founding::List, Founding::Init]),
            store: StoreSettings {
                snapshot_every: pick(random, [None, None, Some(60), Some(300)]),
                // Drawn, so that the seeds that tests name keep their plans.
                autopilot_seconds: pick(random, [None; 4]),
            },
            clients: pick(random, [3, 3, 6]),
            pause_ms: pick(random, [30, 100, 100]),
            physics: Physics {
                tick_ms: pick(random, [1, 2, 4, 4]),
                jitter_ms: pick(random, [0, 4, 10]),
                sync_ms: pick(random, [0, 4, 20]),
                zone_ms: 0,
            },
            steps: steps(random),
            damages: Vec::new(),
            lasting: Vec::new(),
            isolated: random.random_bool(0.25).then(|| random.random_range(0..60)),
        };
        // Not drawn, so that the seed shows whether its run repeats exactly.
        if seed % 5 == 2 {
            let numbers = (plan.fault_numbers().count()..).take(MIXED_DAMAGES);
            plan.damages = numbers.map(|number| DamageFault::new(random, number, false)).collect();
        }
        if matches!(seed % 10, 3 | 7) {
            let first = plan.fault_numbers().count();
            for number in first..first + LASTING_FAULTS {
                let is_damage = number == first && !plan.damages.is_empty();
                plan.lasting.push(LastingFault::new(random, number, is_damage));
            }
        }
        plan
    }

    /// A plan with many disk damages and no other faults, on a cluster that is cheap to simulate.
    pub fn damage_only(seed: u64) -> Self {
        let (plan, random) = (Self::new(seed), &mut StdRng::seed_from_u64(!seed));
        let snapshot_every = pick(random, [None, Some(60), Some(60), Some(300)]);
        Self {
            masters: pick(random, [3, 3, 3, 3, 3, 3, 3, 5]),
            nodes: 1,
            store: StoreSettings { snapshot_every, ..plan.store },
            clients: 3,
            pause_ms: 200,
            physics: Physics { tick_ms: 4, ..plan.physics },
            steps: Vec::new(),
            lasting: Vec::new(),
            damages: (0..DENSE_DAMAGES).map(|it| DamageFault::new(random, it, true)).collect(),
            ..plan
        }
    }

    /// Drops all faults but these. The others keep their times.
    ///
    /// # Errors
    /// If the plan has no fault with one of the numbers.
    pub fn keep_only(&mut self, ranges: &[RangeInclusive<usize>]) -> Result<()> {
        let count = self.fault_numbers().count();
        if let Some(number) = ranges.iter().map(|range| *range.end()).find(|last| *last >= count) {
            bail!("this seed has no fault {number}; its faults are 0 to {}", count - 1);
        }
        let is_kept = |number: usize| ranges.iter().any(|range| range.contains(&number));
        self.damages.retain(|damage| is_kept(damage.number));
        self.lasting.retain(|fault| is_kept(fault.number));
        for step in &mut self.steps {
            step.faults.retain(|fault| is_kept(fault.number));
        }
        Ok(())
    }

    pub fn fault_numbers(&self) -> impl Iterator<Item = usize> {
        let faults = self.steps.iter().flat_map(|step| &step.faults).map(|fault| fault.number);
        let lasting = self.lasting.iter().map(|fault| fault.number);
        faults.chain(self.damages.iter().map(|damage| damage.number)).chain(lasting)
    }
}

fn pick<T: Copy, const N: usize>(random: &mut StdRng, choices: [T; N]) -> T {
    choices[random.random_range(0..N)]
}

/// How closely the faults of a run follow each other.
#[derive(Clone, Copy)]
struct Pace {
    /// The most faults in one step.
    overlap: usize,
    max_hold_ms: u64,
    max_rest_ms: u64,
}

const fn pace(overlap: usize, max_hold_ms: u64, max_rest_ms: u64) -> Pace {
    Pace { overlap, max_hold_ms, max_rest_ms }
}

/// Single faults that must not depose the leader, each followed by [`CALM_MS`].
const CALM: Pace = pace(1, 3_000, 0);
const FAST: Pace = pace(5, 400, 200);
const STORM: Pace = pace(8, 300, 300);
const PACES: [Pace; 8] =
    [CALM, pace(2, 2_500, 1_500), pace(3, 600, 600), pace(4, 1_200, 300), FAST, FAST, STORM, STORM];

fn steps(random: &mut StdRng) -> Vec<Step> {
    let Pace { overlap, max_hold_ms, max_rest_ms } = pick(random, PACES);
    let is_calm = overlap == CALM.overlap;
    // A run with few kinds of fault combines them in more ways than one with all.
    let share = if is_calm { 1.0 } else { pick(random, [0.2, 0.5, 1.0]) };
    let mut kinds: Vec<Kind> =
        kinds(random).into_iter().filter(|_| random.random_bool(share)).collect();
    kinds.push(Kind::Stop(pick(random, [Stop::Kill, Stop::PowerLoss])));
    let (mut steps, mut number, mut total_ms) = (Vec::new(), 0, 0);
    while total_ms < SAFETY_PHASE_MS {
        let (mut faults, count) = (Vec::new(), random.random_range(1..=overlap));
        while faults.len() < count {
            let kind = kinds[random.random_range(0..kinds.len())];
            let fault = Fault {
                number,
                kind,
                victim: victim(random, kind),
                choice: random.random_range(0..60),
                delay_ms: random.random_range(0..=max_hold_ms / 4),
                hold_ms: random.random_range(10..=max_hold_ms),
            };
            if !is_calm || fault.spares_leader() {
                faults.push(fault);
                number += 1;
            }
        }
        let end_ms = faults.iter().map(|fault| fault.delay_ms + fault.hold_ms).max().unwrap_or(0);
        let rest_ms = if is_calm { CALM_MS } else { random.random_range(0..=max_rest_ms) };
        steps.push(Step { faults, length_ms: end_ms + rest_ms });
        total_ms += end_ms + rest_ms;
    }
    steps
}

fn kinds(random: &mut StdRng) -> Vec<Kind> {
    use Direction::{Both, Inbound, Outbound};
    use LinkFault::{Cut, Delay, Reject};
    vec![
        Kind::Stop(Stop::Terminate),
        Kind::Stop(Stop::Kill),
        Kind::Stop(Stop::PowerLoss),
        Kind::Freeze(Threads::All),
        Kind::Freeze(Threads::Main),
        Kind::Freeze(Threads::Raft),
        Kind::Link(Cut, Both, Peers::Everybody),
        Kind::Link(Cut, Both, Peers::Masters),
        Kind::Link(Cut, Inbound, Peers::Masters),
        Kind::Link(Cut, Outbound, Peers::Masters),
        Kind::Link(Cut, Both, Peers::OneMaster),
        Kind::Link(Cut, Outbound, Peers::Clients),
        Kind::Link(Reject, Both, Peers::Masters),
        Kind::Link(Reject, Outbound, Peers::Clients),
        Kind::Link(Delay { ms: random.random_range(20..400) }, Both, Peers::Everybody),
        Kind::Disk(DiskFault::Slow { ms: random.random_range(20..300) }),
        Kind::Disk(DiskFault::Hung),
        Kind::Disk(DiskFault::Failing),
        Kind::EmptyDisk,
        Kind::Clock { seconds: pick(random, [-86_400, -600, -5, 5, 600, 86_400]) },
        Kind::Operator(Action::TransferLeadership),
        Kind::Operator(Action::Replace),
        Kind::Operator(Action::RotateKey),
        Kind::Operator(Action::RotateCa),
        Kind::Operator(Action::Backup),
        Kind::Operator(Action::Restore),
        Kind::Operator(Action::Finalize),
    ]
}

fn victim(random: &mut StdRng, kind: Kind) -> Victim {
    use Victim::{AllMasters, Follower, Leader, Node};
    match kind {
        Kind::Stop(_) | Kind::Freeze(Threads::All) => {
            pick(random, [Leader, Leader, Leader, Follower, Follower, AllMasters, Node])
        }
        Kind::Link(_, _, Peers::Everybody | Peers::Masters) | Kind::Clock { .. } => {
            pick(random, [Leader, Leader, Follower, Follower, Node])
        }
        _ => pick(random, [Leader, Follower]),
    }
}
