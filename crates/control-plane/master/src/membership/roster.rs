//! The rules by which the leader keeps the roster, and its finding. No I/O.

use quorate_health::control_plane::codes::MASTER_REMOVED;
use quorate_health::{Finding, Subject, Verdict};
use quorate_planner::Role;
use quorate_store::{Roster, StoreStatus};

use super::input::role;

/// Removing masters never lowers the number of voters below this, so that standbys restore the tolerance.
const MIN_VOTERS: usize = 3;
const MAX_REMOVED: usize = 20;

/// Brings the roster up to date with the members and what they declare.
pub(super) fn follow(roster: &mut Roster, status: &StoreStatus, verdict: &Verdict) {
    let members = status.members.iter().zip(&verdict.masters);
    let members = members.map(|(known, judged)| {
        (judged.name.as_str(), role(&known.member), judged.declared_standby)
    });
    follow_members(roster, &Vec::from_iter(members.filter(|(_, role, _)| *role != Role::Learner)));
}

/// Each member is its name, its role, and its declaration if it has answered.
fn follow_members(roster: &mut Roster, members: &[(&str, Role, Option<bool>)]) {
    let is_member = |name: &String| members.iter().any(|(member, ..)| member == name);
    roster.standbys.retain(|name, _| is_member(name));
    for &(name, _, declared) in members {
        let Some(is_standby) = declared else { continue };
        let earlier = roster.standbys.insert(name.to_owned(), is_standby);
        // Declaring a voter a standby gives up a seat that makes their number even.
        if is_standby && earlier == Some(false) {
            roster.voters = roster.voters.saturating_sub(1) | 1;
        }
        let is_new = earlier.is_none();
        let own = roster.removed.iter().position(|removed| removed == name);
        let oldest = roster.removed.iter().position(|removed| is_new && !is_member(removed));
        if let Some(replaced) = own.or(oldest) {
            roster.removed.remove(replaced);
        }
    }
    let voters = members.iter().filter(|(_, role, _)| *role == Role::Voter).count();
    // An even number is usually a replacement in progress, and no reason for a standby to vote.
    let reached = if roster.voters == 0 { voters } else { voters.saturating_sub(1) | 1 };
    let possible = ((members.len() + roster.removed.len()) | 1).max(MIN_VOTERS);
    let wanted = reached.max(roster.voters as usize).min(possible);
    roster.voters = u32::try_from(wanted).unwrap_or(u32::MAX);
}

pub(super) fn record_removal(roster: &mut Roster, name: &str) {
    roster.removed.retain(|removed| removed != name);
    roster.removed.push(name.to_owned());
    roster.removed.drain(..roster.removed.len().saturating_sub(MAX_REMOVED));
}

pub(super) fn findings(roster: &Roster, status: &StoreStatus) -> Vec<Finding> {
    let is_gone = |name: &&String| status.members.iter().all(|it| it.member.name != **name);
    let finding = |name: &String| {
        let cause =
            format!("autopilot has removed the lost master {name}, and none has replaced it");
        let remedy = MASTER_REMOVED.remedy.replace("NAME", name);
        MASTER_REMOVED.finding(Subject::master(name), cause).with_remedy(remedy)
    };
    roster.removed.iter().filter(is_gone).map(finding).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One letter per member, which is also its name: a capital for a voter.
    fn see(roster: &mut Roster, letters: &str) -> u32 {
        let names = letters.to_lowercase();
        let member = |(at, letter): (usize, char)| {
            let role = if letter.is_uppercase() { Role::Voter } else { Role::Standby };
            (&names[at..=at], role, Some(role == Role::Standby))
        };
        follow_members(roster, &Vec::from_iter(letters.char_indices().map(member)));
        roster.voters
    }

    #[test]
    fn the_number_of_voters_follows_the_operator() {
        let roster = &mut Roster::default();
        let changes = ["A", "ABC", "ABCDs", "ABs", "ABCDE", "ABCD", "ABC", "A"];
        assert_eq!(changes.map(|it| see(roster, it)), [1, 3, 3, 3, 5, 5, 3, 3]);
        let roster = &mut Roster::default();
        assert_eq!(["ABCD", "ABCd"].map(|it| see(roster, it)), [4, 3]);
    }

    #[test]
    fn each_new_master_replaces_one_removed() {
        let roster = &mut Roster::default();
        see(roster, "ABCDEst");
        for name in ["s", "t", "e"] {
            record_removal(roster, name);
        }
        // The removal of e has failed, and it answers again.
        see(roster, "ABCDE");
        assert_eq!(roster.removed, ["s", "t"]);
        see(roster, "ABCDEt");
        assert_eq!(roster.removed, ["s"]);
        see(roster, "ABCDEtu");
        assert!(roster.removed.is_empty());
    }
}
