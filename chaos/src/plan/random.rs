//! Random plan generator, driven by a seeded RNG.

use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

use super::{Capabilities, Capability, Direction, Fault, PartitionFrom, Selector, Step, Torn};

/// No random step takes less time.
pub const SHORTEST_STEP: Duration = Duration::from_millis(800);
/// Share of steps that are an operator fault, where those are possible.
const OPERATOR_FAULT_SHARE: f64 = 0.35;

/// A step whose faults need nothing else than `capabilities`.
pub(super) fn step(random: &mut StdRng, capabilities: &Capabilities) -> Step {
    // Nothing is drawn for operators unless they are asked for: other seeds keep their plans.
    let installed = capabilities.contains(&Capability::Operators);
    if installed && (capabilities.len() == 1 || random.random_bool(OPERATOR_FAULT_SHARE)) {
        return operators_step(random, capabilities);
    }
    let mut faults = vec![fault(random, capabilities)];
    if random.random_bool(0.2) {
        let other = fault(random, capabilities);
        if go_together(&faults[0], &other) {
            faults.push(other);
        }
    }
    if installed {
        // `quorate join` needs a quorum, which the other fault may take away.
        faults.sort_by_key(|fault| fault.replaces().is_none());
    }
    Step {
        faults,
        hold_ms: random.random_range(300..2_500),
        rest_ms: random.random_range(500..2_500),
    }
}

/// One fault, held long enough that `quorate status` has to notice it.
fn operators_step(random: &mut StdRng, capabilities: &Capabilities) -> Step {
    let founder = || Selector::Named("m1".to_owned());
    let direction = pick(random, [Direction::Both, Direction::In, Direction::Out]);
    let mut faults = vec![
        Fault::EmptyDisk { who: founder(), first: true },
        Fault::EmptyDisk { who: founder(), first: false },
        Fault::EmptyDisk { who: one(random), first: random.random_bool(0.5) },
        Fault::OldDisk(one(random)),
        Fault::OldDisk(Selector::Node),
        Fault::CloneNode,
        Fault::JoinTwice,
        Fault::Reject { who: one(random), direction },
        Fault::Reject { who: Selector::Follower, direction: Direction::Out },
        Fault::FullDisk { who: one(random), room_mb: 64 },
        Fault::Distance { round_trip_ms: random.random_range(20..=150) },
        Fault::OtherOptions(one(random)),
        Fault::CutOffBackup(one(random)),
    ];
    faults.retain(|fault| fault.is_possible(capabilities));
    Step {
        faults: faults.choose(random).cloned().into_iter().collect(),
        hold_ms: random.random_range(3_000..10_000),
        rest_ms: random.random_range(1_000..2_500),
    }
}

/// A cluster bears the loss of one member's data at a time. A flipped bit counts as that even
/// where nobody notices it, so nobody else may be missing meanwhile.
fn go_together(one: &Fault, other: &Fault) -> bool {
    let flips = |fault: &Fault| matches!(fault, Fault::FlipBit(_));
    let both = one.replaces().is_some() && other.replaces().is_some();
    !both && !flips(one) && !flips(other)
}

fn fault(random: &mut StdRng, capabilities: &Capabilities) -> Fault {
    let groups = [
        processes(random),
        network(random),
        disks(random),
        members(random),
        nodes(),
        docker(),
        clocks(random),
    ];
    let possible = |fault: &Fault| fault.is_possible(capabilities);
    let mut groups = Vec::from(groups);
    groups.iter_mut().for_each(|group| group.retain(possible));
    groups.retain(|group| !group.is_empty());
    let fault = groups.choose(random).and_then(|group| group.choose(random).cloned());
    fault.unwrap_or(Fault::Transfer)
}

fn pick<T: Copy, const N: usize>(random: &mut StdRng, choices: [T; N]) -> T {
    *choices.choose(random).unwrap_or(&choices[0])
}

fn who(random: &mut StdRng) -> Selector {
    match random.random_range(0..10) {
        0..5 => Selector::Leader,
        5..8 => Selector::Follower,
        8 => Selector::Any,
        _ => Selector::Majority,
    }
}

fn one(random: &mut StdRng) -> Selector {
    if random.random_bool(0.4) { Selector::Leader } else { Selector::Follower }
}

fn processes(random: &mut StdRng) -> Vec<Fault> {
    vec![
        Fault::Transfer,
        Fault::Kill(who(random)),
        Fault::Kill(Selector::Leader),
        Fault::Kill(if random.random_bool(0.3) { Selector::All } else { Selector::Follower }),
        Fault::Pause(who(random)),
        Fault::Terminate(Selector::Leader),
    ]
}

fn network(random: &mut StdRng) -> Vec<Fault> {
    let from =
        pick(random, [PartitionFrom::Masters, PartitionFrom::Clients, PartitionFrom::Everybody]);
    let direction = pick(random, [Direction::Both, Direction::In, Direction::Out]);
    let delay_ms = random.random_range(5..150);
    let loss = f64::from(random.random_range(0..20_u32)) / 100.0;
    vec![
        Fault::Cut { who: who(random), from, direction },
        Fault::Cut {
            who: Selector::Leader,
            from: PartitionFrom::Everybody,
            direction: Direction::Both,
        },
        Fault::Bridge,
        Fault::Slow { who: who(random), delay_ms, loss },
    ]
}

fn disks(random: &mut StdRng) -> Vec<Fault> {
    let all_or = |random: &mut StdRng| {
        if random.random_bool(0.3) { Selector::All } else { who(random) }
    };
    vec![
        // With zeros: `--scenario torn-zeros`.
        Fault::PowerCut { who: all_or(random), torn: Torn::No },
        Fault::PowerCut { who: all_or(random), torn: Torn::Prefix },
        Fault::FailSyncs(all_or(random)),
        Fault::FailWrites(who(random)),
        Fault::FullDisk { who: who(random), room_mb: random.random_range(0..3) },
        Fault::SlowDisk { who: all_or(random), delay_ms: random.random_range(10..200) },
        Fault::FlipBit(one(random)),
    ]
}

fn members(random: &mut StdRng) -> Vec<Fault> {
    vec![Fault::Wipe(one(random)), Fault::Replace(one(random)), Fault::Grow]
}

fn nodes() -> Vec<Fault> {
    vec![Fault::KillAgent, Fault::KillNode, Fault::CutNode, Fault::DeletePod, Fault::Drain]
}

fn docker() -> Vec<Fault> {
    vec![Fault::KillDocker(Selector::Node), Fault::PauseDocker(Selector::Node)]
}

fn clocks(random: &mut StdRng) -> Vec<Fault> {
    // From what daylight saving and a wrong time zone do, to what a dead battery does.
    let seconds = pick(random, [90, 3_600, 7_200, 86_400]);
    let by_seconds = if random.random_bool(0.5) { seconds } else { -seconds };
    vec![
        Fault::Clock { who: who(random), by_seconds },
        Fault::Clock { who: Selector::Leader, by_seconds },
        Fault::Clock { who: Selector::All, by_seconds },
        Fault::Clock { who: Selector::Node, by_seconds },
    ]
}
