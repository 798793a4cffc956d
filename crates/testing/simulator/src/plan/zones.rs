//! The plans with zones, standbys and leader priorities.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::{
    Action, DamageFault, Fault, Kind, MIXED_DAMAGES, Peers, Plan, Step, StoreSettings, Victim,
    kinds, pick, victim,
};
use crate::world::{Direction, DiskFault, LinkFault, Physics, Stop, Threads};

/// Each has one node.
pub const ZONES: [char; 3] = ['a', 'b', 'c'];
/// The shortest `--standby-swap-after`.
pub const SWAP_AFTER_MS: u64 = 5_000;
const STEPS: usize = 3;
/// When a step's short faults begin and end. A swap needs a stable leader and a few verdicts, so none
/// comes earlier.
const STORM_START_MS: u64 = SWAP_AFTER_MS + 6_500;
const STORM_END_MS: u64 = STORM_START_MS + 7_000;
const STEP_MS: u64 = STORM_END_MS + 2_000;
/// Longer than any master is stopped or cut off from all others, so autopilot must remove none.
const AUTOPILOT_SECONDS: u64 = 15;
/// Outlasts autopilot's delay, and a swap followed by the wait for the vote's return.
const LONG_FAULT_MS: u64 = 24_000;

/// What a master joins as.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Voter,
    Standby,
    /// A learner that is not a standby, and must never vote.
    Learner,
}

#[derive(Clone, Copy, Debug)]
pub struct Placement {
    pub role: Role,
    pub zone: char,
    pub priority: u32,
}

impl Plan {
    /// A plan with many faults, on a cluster in three zones that has a light load.
    pub fn with_zones(seed: u64) -> Self {
        let (base, random) = (Self::new(seed), &mut StdRng::seed_from_u64(!seed));
        let has_damages = !base.damages.is_empty();
        let mut placements = placements(seed, random);
        // The recovery check after a damage takes a learner for a master that has lost its vote.
        placements.retain(|it| !has_damages || it.role != Role::Learner);
        let loses_zone = seed % 2 == 1;
        let mut steps = Vec::from_iter((!loses_zone).then(|| long_step(random)));
        steps.extend((0..STEPS).map(|_| step(random)));
        let autopilot_seconds = (!loses_zone).then_some(AUTOPILOT_SECONDS);
        for (number, fault) in steps.iter_mut().flat_map(|step| &mut step.faults).enumerate() {
            fault.number = number;
        }
        let mut plan = Self {
            masters: placements.len(),
            nodes: ZONES.len(),
            placements,
            loses_zone,
            store: StoreSettings { autopilot_seconds, ..base.store },
            clients: 3,
            pause_ms: 200,
            physics: Physics { tick_ms: 4, zone_ms: pick(random, [0, 10, 20]), ..base.physics },
            steps,
            damages: Vec::new(),
            lasting: Vec::new(),
            ..base
        };
        if has_damages {
            let numbers = (plan.fault_numbers().count()..).take(MIXED_DAMAGES);
            plan.damages = numbers.map(|number| DamageFault::new(random, number, false)).collect();
        }
        plan
    }
}

fn placements(seed: u64, random: &mut StdRng) -> Vec<Placement> {
    // The zones of the voters, of the standbys and of the other learners.
    let layouts = [
        ["abc", "ab", ""],
        ["abc", "", ""],
        ["abc", "a", ""],
        ["abc", "b", "a"],
        ["abc", "bc", ""],
        ["aab", "c", ""],
        ["aaa", "bc", ""],
        ["abcab", "c", ""],
    ];
    // Not drawn, so that 16 consecutive seeds try each layout with and without the loss of a zone.
    let layout = layouts[(seed / 2) as usize % layouts.len()];
    let priorities = pick(random, [[50, 50, 50], [0, 50, 50], [0, 50, 100]]);
    let roles = [Role::Voter, Role::Standby, Role::Learner];
    let mut placements = Vec::new();
    for (role, zones) in roles.into_iter().zip(layout) {
        for zone in zones.chars() {
            placements.push(Placement { role, zone, priority: pick(random, priorities) });
        }
    }
    placements
}

/// A fault that leaves its master running, and lasts long enough to mislead the planner. In most, a
/// master is also stopped in an orderly way for a part of that time.
fn long_step(random: &mut StdRng) -> Step {
    let one_link = Kind::Link(LinkFault::Cut, Direction::Both, Peers::OneMaster);
    let long = [
        (one_link, Victim::Leader),
        (one_link, Victim::Follower),
        (one_link, Victim::Follower),
        (Kind::Disk(DiskFault::Full), Victim::Follower),
        (Kind::Clock { seconds: 600 }, Victim::Follower),
    ];
    let what = pick(random, long);
    let long = fault(random, what, 0, LONG_FAULT_MS);
    let stop = fault(random, (Kind::Stop(Stop::Terminate), Victim::Follower), 0, 10_000);
    let faults = match what {
        (_, Victim::Leader) => vec![long],
        // It returns without one of its links.
        (Kind::Link(..), _) => vec![long, Fault { choice: long.choice, ..stop }],
        _ => vec![long, stop],
    };
    Step { faults, length_ms: LONG_FAULT_MS + 1_000 }
}

/// An outage that calls for a swap, a fault in the middle of that swap, and a storm of short faults.
/// They are not numbered yet.
fn step(random: &mut StdRng) -> Step {
    let stop = Kind::Stop(pick(random, [Stop::Terminate, Stop::Kill, Stop::PowerLoss]));
    let cut = |peers| Kind::Link(LinkFault::Cut, Direction::Both, peers);
    let silences = [Kind::Stop(Stop::PowerLoss), Kind::Freeze(Threads::All), cut(Peers::Masters)];
    let master = pick(random, [Victim::Leader, Victim::Follower]);
    let of_zones = [(stop, Victim::Zone), (cut(Peers::OtherZones), Victim::Zone)];
    let outages = [
        (stop, master),
        (pick(random, silences), master),
        (Kind::Disk(pick(random, [DiskFault::Hung, DiskFault::Full])), master),
        (pick(random, [cut(Peers::OneMaster), Kind::Clock { seconds: -600 }]), master),
        of_zones[0],
        of_zones[1],
    ];
    let (outage, hold_ms) = (pick(random, outages), random.random_range(8_000..14_000));
    let mut faults = vec![fault(random, outage, 0, hold_ms)];
    if random.random_bool(0.6) {
        let what = (pick(random, silences), Victim::SwappingLeader);
        let hold_ms = random.random_range(100..2_000);
        faults.push(fault(random, what, SWAP_AFTER_MS, hold_ms));
    }
    let mut kinds = kinds(random);
    kinds.push(Kind::Disk(DiskFault::Full));
    kinds.retain(|kind| !matches!(kind, Kind::Operator(_)) && random.random_bool(0.5));
    kinds.extend([Kind::Stop(Stop::Terminate), Kind::Operator(Action::TransferLeadership)]);
    for _ in 0..pick(random, [60, 120, 150]) {
        let kind = kinds[random.random_range(0..kinds.len())];
        let what = match random.random_bool(0.05) {
            true => pick(random, of_zones),
            false => (kind, victim(random, kind)),
        };
        let delay_ms = random.random_range(STORM_START_MS..STORM_END_MS);
        let hold_ms = random.random_range(10..=400);
        faults.push(fault(random, what, delay_ms, hold_ms));
    }
    faults.sort_by_key(|fault| fault.delay_ms);
    Step { faults, length_ms: STEP_MS }
}

fn fault(random: &mut StdRng, what: (Kind, Victim), delay_ms: u64, hold_ms: u64) -> Fault {
    let (kind, victim) = what;
    Fault { number: 0, kind, victim, choice: random.random_range(0..60), delay_ms, hold_ms }
}
