//! Failures, membership and data of the control plane.

mod backups;
mod damage;
mod encryption;
mod failover;
pub(crate) mod in_cluster;
mod members;
mod notifications;
mod operations;
mod priority;
mod restore;
mod sick_masters;
mod standbys;
mod streams;
mod unnoticed;

use crate::suite;
use anyhow::Result;
use quorate_testkit::Options;

#[test]
fn failover() -> Result<()> {
    suite::run(Options::default(), [failover::cases()])
}

#[test]
fn streams() -> Result<()> {
    suite::run(Options { masters: 3, nodes: 1, ..Options::default() }, [streams::cases()])
}

#[test]
fn members() -> Result<()> {
    suite::run(Options { nodes: 0, insecure: true, ..Options::default() }, [members::cases()])
}

#[test]
fn notifications() -> Result<()> {
    suite::run(Options { nodes: 0, ..Options::default() }, [notifications::cases()])
}

#[test]
fn priority() -> Result<()> {
    suite::run(Options { nodes: 0, ..Options::default() }, [priority::cases()])
}

#[test]
fn standbys() -> Result<()> {
    suite::run(Options { nodes: 0, spare_slot: true, ..Options::default() }, [standbys::cases()])
}

#[test]
fn restore() -> Result<()> {
    suite::run(Options { masters: 3, nodes: 1, ..Options::default() }, [restore::cases()])
}

#[test]
fn sick_masters() -> Result<()> {
    suite::run(
        Options { nodes: 0, clocks: true, ..Options::default() },
        [sick_masters::cases(), damage::cases()],
    )
}
