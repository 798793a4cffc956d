//! Which masters the cluster can lose: a majority of the voters must remain that serve and reach
//! each other.

use quorate_proto::v1::MasterVerdict;

/// Why the cluster cannot do without some masters.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the cluster has no quorum without {}{}", .lost.join(" and "), obstacle(.failing, .voters))]
pub struct QuorumLoss {
    pub lost: Vec<String>,
    /// The other voters that cannot be relied on.
    pub failing: Vec<String>,
    /// How many voters would still work together, and how many there are.
    pub left: usize,
    pub voters: usize,
}

fn obstacle(failing: &[String], voters: &usize) -> String {
    match failing {
        [] if *voters == 0 => ", as far as is known; see `quorate status`".to_owned(),
        [] if *voters < 3 => "; that needs three masters".to_owned(),
        [] => "; that needs more masters".to_owned(),
        _ => format!(
            " while {} is down or behind, damaged or cut off; see `quorate status`",
            failing.join(" and ")
        ),
    }
}

pub(crate) fn voters(masters: &[MasterVerdict]) -> impl Iterator<Item = &MasterVerdict> {
    masters.iter().filter(|master| !master.learner)
}

/// Some of the voters of one set.
#[derive(Clone, Copy)]
pub(crate) struct Votes {
    pub count: usize,
    pub total: usize,
}

impl Votes {
    pub fn majority(self) -> usize {
        self.total / 2 + 1
    }

    /// `None` if they are no majority.
    pub fn spare(self) -> Option<usize> {
        self.count.checked_sub(self.majority())
    }
}

/// Counts voters. A joint configuration needs a majority of both the old and the new set, so the
/// weaker one decides.
pub(crate) fn votes(masters: &[MasterVerdict], counts: impl Fn(&MasterVerdict) -> bool) -> Votes {
    let tally = |set: Vec<&MasterVerdict>| Votes {
        total: set.len(),
        count: set.into_iter().filter(|&master| counts(master)).count(),
    };
    let old = tally(voters(masters).filter(|master| !master.incoming).collect());
    let new = tally(voters(masters).filter(|master| !master.outgoing).collect());
    if new.spare() < old.spare() { new } else { old }
}

/// How many voters may fail, whichever they are.
pub(crate) fn spare(masters: &[MasterVerdict]) -> usize {
    let serving: Vec<_> = voters(masters).filter(|master| master.serving).collect();
    let working = connected(&serving);
    votes(masters, |master| working.contains(&master)).spare().unwrap_or(0)
}

/// No master counts unless the cluster `is_intact`: it has one quorum now.
pub(crate) fn check(
    masters: &[MasterVerdict],
    is_intact: bool,
    lost: &[&str],
) -> Result<(), QuorumLoss> {
    let others = || voters(masters).filter(|master| !lost.contains(&master.name.as_str()));
    let serving: Vec<_> = others().filter(|master| is_intact && master.serving).collect();
    let working = connected(&serving);
    let left = votes(masters, |master| working.contains(&master));
    if left.spare().is_some() {
        return Ok(());
    }
    let failing = others().filter(|master| !working.contains(master));
    Err(QuorumLoss {
        lost: lost.iter().map(|name| (*name).to_owned()).collect(),
        failing: failing.map(|master| master.name.clone()).collect(),
        left: left.count,
        voters: left.total,
    })
}

fn connected<'a>(masters: &[&'a MasterVerdict]) -> Vec<&'a MasterVerdict> {
    let reaches = |a: &MasterVerdict, b: &MasterVerdict| !a.unreachable_peers.contains(&b.name);
    largest_group(masters, &|a, b| reaches(a, b) && reaches(b, a))
}

/// The largest group of `masters` in which all are linked. The search branches only at a broken link.
pub fn largest_group<T: Copy>(masters: &[T], are_linked: &impl Fn(T, T) -> bool) -> Vec<T> {
    let Some((&first, rest)) = masters.split_first() else { return Vec::new() };
    let mut peers = rest.to_vec();
    peers.retain(|peer| are_linked(first, *peer));
    let mut with = largest_group(&peers, are_linked);
    with.push(first);
    let without =
        if peers.len() < rest.len() { largest_group(rest, are_linked) } else { Vec::new() };
    if without.len() > with.len() { without } else { with }
}
