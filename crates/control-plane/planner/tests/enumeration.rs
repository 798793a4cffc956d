//! Enumerates the planner's inputs for three to five masters, and judges its steps by brute force.
//!
//! The voters come first and the first one leads, which loses nothing because all else is enumerated.

use std::time::Duration;

use quorate_planner::{Cluster, Id, Master, Past, Plan, Presence, Role, Settings, Step, plan};

const LONG: Duration = Duration::from_secs(100_000);
const ZONES: [&str; 4] = ["", "a", "b", "c"];

/// A set of masters, as bits.
type Set = u32;

fn members(set: Set) -> impl Iterator<Item = usize> {
    (0..5).filter(move |at| set & (1 << at) != 0)
}

fn set_of(cluster: &Cluster, is_in: impl Fn(&Master) -> bool) -> Set {
    cluster.masters.iter().filter(|it| is_in(it)).map(|it| 1 << it.id).sum()
}

fn voters(cluster: &Cluster) -> Set {
    set_of(cluster, |it| it.role == Role::Voter)
}

/// Every way to put `count` masters into up to three zones, apart from their names. Then none with
/// a zone, and all but one.
fn zonings(count: usize) -> Vec<Vec<usize>> {
    let mut all = vec![vec![1]];
    for _ in 1..count {
        let extend = |zones: Vec<usize>| {
            let next = (zones.iter().max().unwrap_or(&0) + 1).min(3);
            (1..=next).map(move |zone| [zones.as_slice(), &[zone]].concat())
        };
        all = all.into_iter().flat_map(extend).collect();
    }
    all.push(vec![0; count]);
    all.extend(
        (0..count)
            .map(|none| (0..count).map(|at| if at == none { 0 } else { at % 3 + 1 }).collect()),
    );
    all
}

/// Healthy clusters in which every timer has run out.
fn clusters(count: usize, mut visit: impl FnMut(Cluster)) {
    let past = Past {
        healthy_for: LONG,
        fit_for: LONG,
        unfit_for: LONG,
        able_to_lead_for: LONG,
        lost_for: LONG,
        ..Past::default()
    };
    let settings =
        Settings { swap_after: Duration::from_secs(30), remove_after: Duration::from_secs(60) };
    for zones in zonings(count) {
        for voting in 2..=count {
            for declared_standbys in (0..1 << count).filter(|it: &Set| it.count_ones() <= 2) {
                let master = |at: usize| Master {
                    id: at as Id,
                    name: format!("m{at}"),
                    role: if at < voting { Role::Voter } else { Role::Standby },
                    declared_standby: Some(declared_standbys & (1 << at) != 0),
                    zone: ZONES[zones[at]].to_owned(),
                    is_serving: true,
                    reaches_nodes: true,
                    past,
                    ..Master::default()
                };
                visit(Cluster {
                    masters: (0..count).map(master).collect(),
                    leader: 0,
                    seats: 3,
                    settings,
                });
            }
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The first cannot reach the second.
    Link(usize, usize),
    Alarm(usize),
    Down(usize, Presence),
}

impl Fault {
    fn all(count: usize) -> Vec<Self> {
        let links = (0..count).flat_map(|to| (to + 1..count).map(move |from| Self::Link(from, to)));
        let down = |at| [Presence::Stopped, Presence::Running].map(|it| Self::Down(at, it));
        links.chain((0..count).map(Self::Alarm)).chain((1..count).flat_map(down)).collect()
    }

    fn inflict(self, cluster: &mut Cluster) {
        match self {
            Self::Link(from, to) => cluster.masters[from].unreachable.push(to as Id),
            Self::Alarm(at) => cluster.masters[at].problem = Some("has an alarm".to_owned()),
            Self::Down(at, presence) => {
                let it = &mut cluster.masters[at];
                (it.is_serving, it.problem, it.presence) =
                    (false, Some("is down".into()), presence);
            }
        }
    }
}

/// The links, zones and health of a cluster.
struct Oracle {
    /// The sets of masters that serve and all reach each other.
    groups: Vec<Set>,
    zones: Vec<Set>,
}

impl Oracle {
    fn new(cluster: &Cluster) -> Self {
        let serving = set_of(cluster, |it| it.is_serving);
        let mut groups: Vec<Set> = (0..=serving).filter(|set| set & !serving == 0).collect();
        for master in &cluster.masters {
            for other in &master.unreachable {
                let link = 1 << master.id | 1 << other;
                groups.retain(|set| set & link != link);
            }
        }
        let zones = ZONES[1..].iter().map(|zone| set_of(cluster, |it| it.zone == *zone));
        Self { groups, zones: zones.filter(|set| *set != 0).collect() }
    }

    /// How many machines may fail, and how many zones.
    fn tolerance(&self, voters: Set) -> (i64, usize) {
        let spare = |lost: Set| {
            let largest = self.groups.iter().map(|set| (set & voters & !lost).count_ones()).max();
            i64::from(largest.unwrap_or(0)) - i64::from(voters.count_ones() / 2 + 1)
        };
        (spare(0), self.zones.iter().filter(|zone| spare(**zone) >= 0).count())
    }

    /// Less is better: the spread, and then the voting standbys.
    fn placement(&self, voters: Set, standbys: Set) -> (u32, u32) {
        let spread = self.zones.iter().map(|zone| (zone & voters).count_ones().pow(2)).sum();
        (spread, (voters & standbys).count_ones())
    }
}

/// Checks a step, and executes it. A removed master stays in the list, as a learner.
fn take(cluster: &mut Cluster, oracle: &Oracle, step: &Step) {
    let (before, old) =
        (voters(cluster), cluster.masters.iter().map(|it| it.role).collect::<Vec<_>>());
    let mut set = |id: Id, role| cluster.masters[id as usize].role = role;
    match step {
        Step::Swap { outgoing, incoming, .. } => {
            set(*outgoing, Role::Standby);
            set(*incoming, Role::Voter);
        }
        Step::Promote(ids) => ids.iter().for_each(|id| set(*id, Role::Voter)),
        Step::Demote(id) => set(*id, Role::Standby),
        Step::Remove { lost, .. } => {
            set(*lost, Role::Learner);
            assert_ne!(cluster.masters[*lost as usize].presence, Presence::Running);
        }
        Step::TransferLeadership(id) => {
            cluster.leader = *id;
            assert_eq!(cluster.masters[*id as usize].problem, None);
        }
    }
    let after = voters(cluster);
    let (was, is) = (oracle.tolerance(before), oracle.tolerance(after));
    let is_join = matches!(step, Step::Promote(ids) if old[ids[0] as usize] == Role::Joining);
    let is_safe = is.0 >= was.0
        && (is.1 >= was.1 || is_join)
        && after & (1 << cluster.leader) != 0
        && members(after & !before).all(|at| cluster.masters[at].problem.is_none());
    assert!(is_safe, "{step:?} from {old:?}: {was:?} became {is:?} in {cluster:#?}");
}

/// Takes steps until there is none, and returns them.
fn settle(cluster: &mut Cluster) -> Vec<Step> {
    let (oracle, mut steps) = (Oracle::new(cluster), Vec::new());
    while let Plan::Step(step, _) = plan(cluster) {
        take(cluster, &oracle, &step);
        steps.push(step);
        assert!(steps.len() <= 10, "the steps do not end: {steps:?} in {cluster:#?}");
    }
    steps
}

/// Every single fault and every pair, and with fewer than five masters every triple.
#[test]
fn no_step_lowers_the_tolerance() {
    let (mut inputs, mut steps) = (0, 0);
    for count in 3..=5 {
        let faults = Fault::all(count);
        let mut combinations: Vec<Vec<Fault>> = Vec::new();
        for (i, &a) in faults.iter().enumerate() {
            combinations.push(vec![a]);
            for (j, &b) in faults[..i].iter().enumerate() {
                combinations.push(vec![a, b]);
                combinations
                    .extend(faults[..j].iter().filter(|_| count < 5).map(|&c| vec![a, b, c]));
            }
        }
        clusters(count, |healthy| {
            for faults in &combinations {
                let mut cluster = healthy.clone();
                faults.iter().for_each(|fault| fault.inflict(&mut cluster));
                cluster.masters[inputs % count].priority = 100;
                let serving = set_of(&cluster, |it| it.is_serving) & voters(&cluster);
                if serving.count_ones() * 2 > voters(&cluster).count_ones() {
                    inputs += 1;
                    steps += settle(&mut cluster).len();
                }
            }
        });
    }
    println!("{inputs} inputs, {steps} steps");
    assert!(steps > inputs / 4, "{inputs} inputs led to only {steps} steps");
}

/// Also with the last master joining, and with each master in turn having the highest priority.
#[test]
fn healthy_clusters_reach_the_declared_voters_and_stay() {
    let mut inputs = 0;
    for count in 3..=5 {
        clusters(count, |healthy| {
            let last = &healthy.masters[count - 1];
            let may_join = last.role == Role::Standby && last.declared_standby == Some(false);
            for role in [last.role].into_iter().chain(may_join.then_some(Role::Joining)) {
                for preferred in 0..=count {
                    let mut cluster = healthy.clone();
                    cluster.masters[count - 1].role = role;
                    cluster
                        .masters
                        .iter_mut()
                        .filter(|it| it.id == preferred as Id)
                        .for_each(|it| it.priority = 100);
                    let start = cluster.clone();
                    let steps = settle(&mut cluster);
                    check_rest(&start, &cluster, &steps);
                    inputs += 1;
                }
            }
        });
    }
    println!("{inputs} inputs");
}

fn check_rest(start: &Cluster, cluster: &Cluster, steps: &[Step]) {
    let context = || format!("after {steps:?} from {start:#?}");
    let (oracle, voting, all) = (Oracle::new(cluster), voters(cluster), set_of(cluster, |_| true));
    let standbys = set_of(cluster, |it| it.declared_standby == Some(true));
    let highest = members(voting).map(|at| cluster.masters[at].priority).max();
    assert_eq!(Some(cluster.masters[cluster.leader as usize].priority), highest, "{}", context());

    let wanted = (all & !standbys).count_ones().max(3);
    let sets_of = |size: u32| (0..=all).filter(move |set| set.count_ones() == size);
    if voting.count_ones() != wanted {
        // No single voter more or less is as safe, and `status` says so.
        let now = oracle.tolerance(voting);
        let size = if voting.count_ones() < wanted {
            voting.count_ones() + 1
        } else {
            voting.count_ones() - 1
        };
        let mut next = sets_of(size).filter(|set| (set ^ voting).count_ones() == 1);
        let is_as_safe = |set| oracle.tolerance(set).0 >= now.0 && oracle.tolerance(set).1 >= now.1;
        assert!(!next.any(is_as_safe) && plan(cluster) != Plan::Rest, "{}", context());
    }
    let zoned = set_of(cluster, |it| !it.zone.is_empty());
    if zoned != 0 && zoned != all {
        return;
    }
    let as_safe = sets_of(voting.count_ones())
        .filter(|set| oracle.tolerance(*set) >= oracle.tolerance(voting));
    let best = as_safe.map(|set| oracle.placement(set, standbys)).min();
    assert_eq!(Some(oracle.placement(voting, standbys)), best, "{}", context());
    let was_best = Some(oracle.placement(voters(start), standbys)) == best;
    if was_best && voters(start).count_ones() == wanted {
        assert_eq!(voting, voters(start), "a tie has moved a vote {}", context());
    }
}
