//! Sequences of events, with the planner and its history together.

use std::time::Duration;

use super::*;

const SWAP_AFTER: u64 = 30;
const REMOVE_AFTER: u64 = 600;

struct World {
    cluster: Cluster,
    history: History,
    term: u64,
    now: u64,
    next_id: Id,
}

impl World {
    /// One word per master, with IDs from 1: `v` for a voter or `s` for a standby, and then its zone.
    fn new(masters: &str) -> Self {
        let settings =
            Settings { swap_after: Duration::from_secs(SWAP_AFTER), ..Settings::default() };
        let seats = masters.matches('v').count();
        let cluster = Cluster { masters: Vec::new(), leader: 1, seats, settings };
        let mut world = Self { cluster, history: History::default(), term: 1, now: 0, next_id: 1 };
        for word in masters.split(' ') {
            let role = if word.starts_with('v') { Role::Voter } else { Role::Standby };
            world.add(role, &word[1..]);
        }
        assert_eq!(world.run(1), []);
        world
    }

    fn with_autopilot(mut self) -> Self {
        self.cluster.settings.remove_after = Duration::from_secs(REMOVE_AFTER);
        self
    }

    fn add(&mut self, role: Role, zone: &str) {
        let (id, zone) = (self.next_id, zone.to_owned());
        self.next_id += 1;
        self.cluster.masters.push(Master {
            id,
            name: format!("m{id}"),
            role,
            declared_standby: Some(role == Role::Standby),
            zone,
            is_serving: true,
            reaches_nodes: true,
            ..Master::default()
        });
    }

    fn master(&mut self, id: Id) -> &mut Master {
        self.cluster.masters.iter_mut().find(|it| it.id == id).unwrap()
    }

    fn lose(&mut self, id: Id, presence: Presence) {
        let it = self.master(id);
        (it.is_serving, it.problem, it.presence) = (false, Some("is down".into()), presence);
    }

    fn heal(&mut self, id: Id) {
        let it = self.master(id);
        (it.is_serving, it.problem, it.presence) = (true, None, Presence::Running);
    }

    /// Observes once a second, and executes the steps. Returns them, each with its second.
    fn run(&mut self, seconds: u64) -> Vec<(u64, Step)> {
        let mut steps = Vec::new();
        for second in 0..seconds {
            let now = Duration::from_secs(self.now);
            self.now += 1;
            self.history.observe(&mut self.cluster, Some(self.term), now);
            let Plan::Step(step, _) = plan(&self.cluster) else { continue };
            self.history.record(&step, true, now);
            match step.clone() {
                Step::Swap { outgoing, incoming, is_unfit } => {
                    self.master(incoming).role = Role::Voter;
                    self.master(outgoing).role = Role::Standby;
                    self.master(outgoing).was_unfit = is_unfit;
                }
                Step::Promote(ids) => {
                    ids.into_iter().for_each(|id| self.master(id).role = Role::Voter)
                }
                Step::Demote(id) => self.master(id).role = Role::Standby,
                Step::Remove { lost, .. } => self.cluster.masters.retain(|it| it.id != lost),
                Step::TransferLeadership(id) => {
                    (self.cluster.leader, self.term) = (id, self.term + 1)
                }
            }
            steps.push((second, step));
        }
        steps
    }

    fn steps(&mut self, seconds: u64) -> Vec<Step> {
        self.run(seconds).into_iter().map(|(_, step)| step).collect()
    }

    #[track_caller]
    fn assert_waits(&self, part: &str) {
        let plan = plan(&self.cluster);
        assert!(matches!(&plan, Plan::Wait(text) if text.contains(part)), "{plan:?}");
    }
}

fn borrowed(outgoing: Id, incoming: Id) -> Step {
    Step::Swap { outgoing, incoming, is_unfit: true }
}

fn moved(outgoing: Id, incoming: Id) -> Step {
    Step::Swap { outgoing, incoming, is_unfit: false }
}

#[test]
fn a_borrowed_vote_returns_home() {
    let mut world = World::new("va va vb sb");
    world.lose(2, Presence::Stopped);
    assert_eq!(world.run(SWAP_AFTER - 1), []);
    world.assert_waits("m4 takes the vote of m2 in 2 s");
    assert_eq!(world.run(60), [(1, borrowed(2, 4))]);
    world.assert_waits("now m2 is down");
    world.heal(2);
    assert_eq!(world.run(600), [(SWAP_AFTER - 1, moved(4, 2))]);
    assert_eq!(plan(&world.cluster), Plan::Rest);
}

#[test]
fn each_leader_counts_from_its_election() {
    let mut world = World::new("v v v s");
    world.lose(3, Presence::Silent);
    assert_eq!(world.run(20), []);
    world.term += 1;
    assert_eq!(world.run(60), [(SWAP_AFTER, borrowed(3, 4))]);
}

#[test]
fn a_flapping_voter_waits_longer() {
    let mut world = World::new("v v v s");
    let mut cycle = || {
        world.lose(3, Presence::Silent);
        assert_eq!(world.steps(40), [borrowed(3, 4)]);
        world.heal(3);
        world.run(1000)[0].0 + 1
    };
    assert_eq!([cycle(), cycle(), cycle(), cycle()], [30, 120, 480, 480]);
    world.run(3600);
    world.lose(3, Presence::Silent);
    world.run(40);
    world.heal(3);
    assert_eq!(world.steps(31), [moved(4, 3)]);
}

#[test]
fn a_flapping_standby_replaces_a_lost_voter_later() {
    let mut world = World::new("v v v s");
    for (lost, back) in [(3, 4), (4, 3), (3, 4)] {
        world.lose(lost, Presence::Silent);
        assert_eq!(world.steps(31), [borrowed(lost, back)]);
        world.heal(lost);
    }
    world.lose(2, Presence::Silent);
    assert_eq!(world.run(60), []);
    world.assert_waits("keeps losing its vote");
    assert_eq!(world.steps(70), [borrowed(2, 3)]);
}

#[test]
fn a_zero_delay_moves_no_vote() {
    let mut world = World::new("va va va sb");
    (world.cluster.settings.swap_after, world.cluster.seats) = (Duration::ZERO, 5);
    world.add(Role::Standby, "c");
    world.lose(3, Presence::Silent);
    assert_eq!((world.run(600), successor(&world.cluster, 3)), (vec![], None));
    world.add(Role::Joining, "a");
    assert_eq!(world.steps(600), [Step::Promote(vec![6])]);
}

#[test]
fn the_best_connected_standby_is_chosen() {
    let mut world = World::new("va vb vc sc sa");
    world.master(4).unreachable = vec![2];
    assert_eq!(successor(&world.cluster, 3), Some(5));
    world.lose(3, Presence::Silent);
    assert_eq!(world.steps(600), [borrowed(3, 5)]);
    world.master(4).unreachable.clear();
    assert_eq!(world.steps(600), [moved(5, 4)]);
}

#[test]
fn a_replacement_takes_the_borrowed_seat() {
    let mut world = World::new("v v v s").with_autopilot();
    world.lose(3, Presence::Silent);
    world.run(40);
    world.add(Role::Joining, "");
    let removal = Step::Remove { lost: 3, replacement: Some(5) };
    assert_eq!(world.steps(2 * REMOVE_AFTER), [moved(4, 5), removal]);
}

#[test]
fn standbys_fill_empty_seats_and_keep_them() {
    let mut world = World::new("v s");
    world.cluster.seats = 3;
    assert_eq!(world.run(600), []);
    world.add(Role::Standby, "");
    assert_eq!(world.steps(600), [Step::Promote(vec![2, 3])]);
    world.assert_waits("m2 votes despite --standby");
}

#[test]
fn no_vote_moves_to_spread_less() {
    for masters in ["va va vb vb sb", "va va va vb sb"] {
        let mut world = World::new(masters);
        assert_eq!((world.run(600), plan(&world.cluster)), (vec![], Plan::Rest));
    }
}

#[test]
fn an_unknown_declaration_moves_nothing() {
    let mut world = World::new("v v v s");
    world.master(3).declared_standby = None;
    world.master(4).declared_standby = Some(false);
    assert_eq!(world.run(600), []);
    world.master(3).declared_standby = Some(true);
    assert_eq!(world.steps(600), [moved(3, 4)]);
}

#[test]
fn priority_does_not_keep_a_borrowed_vote() {
    let mut world = World::new("v v v s");
    world.master(4).priority = 100;
    world.lose(3, Presence::Silent);
    assert_eq!(world.steps(60), [borrowed(3, 4), Step::TransferLeadership(4)]);
    world.heal(3);
    assert_eq!(world.steps(600), [Step::TransferLeadership(1), moved(4, 3)]);
}

#[test]
fn repeated_transfers_back_off() {
    let mut world = World::new("v v v");
    (world.master(2).priority, world.master(2).reaches_nodes) = (100, false);
    assert_eq!(world.run(60), []);
    world.assert_waits("m2 reaches fewer nodes");
    world.master(2).reaches_nodes = true;
    let mut wait = |seconds| {
        (world.cluster.leader, world.term) = (1, world.term + 1);
        world.run(seconds)[0].0
    };
    assert_eq!(
        [100, 100, 100, 100, 100, 100, 1000, 100].map(&mut wait),
        [3, 6, 12, 24, 48, 96, 96, 3]
    );
}

#[test]
fn one_new_voter_replaces_one_lost_voter() {
    let mut world = World::new("v v v v v").with_autopilot();
    world.lose(4, Presence::Stopped);
    assert_eq!(world.run(2 * REMOVE_AFTER), []);
    world.assert_waits("once a replacement has joined");
    let mut world = World::new("v v v v v").with_autopilot();
    for id in [4, 5] {
        world.lose(id, Presence::Stopped);
    }
    world.run(10);
    world.add(Role::Joining, "");
    let removal = Step::Remove { lost: 4, replacement: Some(6) };
    assert_eq!(world.steps(3 * REMOVE_AFTER), [Step::Promote(vec![6]), removal]);
}

#[test]
fn a_lost_standby_is_removed_once_all_voters_serve() {
    let mut world = World::new("v v v s").with_autopilot();
    world.lose(4, Presence::Silent);
    world.lose(3, Presence::Running);
    assert_eq!(world.run(2 * REMOVE_AFTER), []);
    world.heal(3);
    assert_eq!(world.run(9), [(0, Step::Remove { lost: 4, replacement: None })]);
}

#[test]
fn masters_behind_one_partition_are_kept() {
    let mut world = World::new("v v v s s").with_autopilot();
    world.lose(4, Presence::Silent);
    world.lose(5, Presence::Silent);
    assert_eq!(world.run(2 * REMOVE_AFTER), []);
    world.assert_waits("may be in contact with m5");
}
