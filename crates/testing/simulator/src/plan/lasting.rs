//! The lasting faults of a plan. They precede its steps, one at a time.

use quorate_chaos::damage::FileClass;
use quorate_chaos::health::Effect;
use rand::RngExt as _;
use rand::rngs::StdRng;

use super::{Kind, Peers, pick};
use crate::world::{Direction, DiskFault, LinkFault, Stop, Threads};

#[derive(Clone, Copy, Debug)]
pub enum Lasting {
    /// A fault of one master, or of one node if that is its effect.
    One(Kind, Effect),
    /// A majority of the masters is stopped.
    Majority(Stop),
    /// A file that only a scrub or a start reads is zeroed under a running master.
    LatentDamage(FileClass),
}

#[derive(Clone, Copy, Debug)]
pub struct LastingFault {
    /// Continues the numbers of the other faults.
    pub number: usize,
    pub what: Lasting,
    /// Chooses the victims.
    pub choice: usize,
}

impl LastingFault {
    pub(super) fn new(random: &mut StdRng, number: usize, is_damage: bool) -> Self {
        use Lasting::{LatentDamage, Majority, One};
        let stop = pick(random, [Stop::Terminate, Stop::Kill, Stop::PowerLoss]);
        let link = pick(random, [LinkFault::Cut, LinkFault::Reject]);
        let one_way = pick(random, [Direction::Inbound, Direction::Outbound]);
        let cut = |peers| Kind::Link(link, Direction::Both, peers);
        let faults = [
            One(Kind::Stop(stop), Effect::Down),
            One(Kind::Freeze(Threads::All), Effect::Down),
            One(Kind::Freeze(Threads::Raft), Effect::NotReplicating),
            One(Kind::Freeze(Threads::Main), Effect::NotServing),
            One(cut(Peers::Everybody), Effect::Down),
            One(cut(Peers::Masters), Effect::Isolated),
            One(cut(Peers::OneMaster), Effect::LinkDown),
            One(Kind::Link(LinkFault::Cut, one_way, Peers::Masters), Effect::NotReplicating),
            One(Kind::Disk(DiskFault::Hung), Effect::DiskStalled),
            One(Kind::Disk(DiskFault::Failing), Effect::NotReplicating),
            One(Kind::EmptyDisk, Effect::NotReplicating),
            One(Kind::Clock { seconds: pick(random, [-600, 600]) }, Effect::ClockSkew),
            One(Kind::Stop(stop), Effect::NodeDown),
            One(cut(Peers::Masters), Effect::NodeDown),
            Majority(stop),
        ];
        let files = [FileClass::Identity, FileClass::Current, FileClass::Manifest];
        let what = if is_damage { LatentDamage(pick(random, files)) } else { pick(random, faults) };
        Self { number, what, choice: random.random_range(0..60) }
    }
}
