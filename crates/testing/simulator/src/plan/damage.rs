//! The disk damages of a plan. They follow each other, beside the plan's steps.

use quorate_chaos::damage::FileClass;
use rand::RngExt as _;
use rand::rngs::StdRng;

use super::pick;
use crate::world::Stop;

/// The state of the masters when a file is damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Situation {
    /// The victim is stopped, and starts after the damage.
    Stopped(Stop),
    /// The victim runs, and is restarted a little later.
    Running(Stop),
    /// The victim runs until it has scrubbed its files.
    Scrubbed,
    /// A minority is down and misses writes, then the rest is stopped. The victim and that minority
    /// start first.
    Behind(Stop),
}

#[derive(Clone, Copy, Debug)]
pub struct DamageFault {
    /// Continues the numbers of the other faults.
    pub number: usize,
    pub situation: Situation,
    /// The class of the file, unless `seed` chooses it.
    pub class: Option<FileClass>,
    /// Chooses the victim.
    pub choice: usize,
    /// Chooses the file and its damage.
    pub seed: u64,
    /// From the recovery of the previous victim.
    pub delay_ms: u64,
    /// From the damage until the victim is restarted, or the intact masters start.
    pub hold_ms: u64,
}

impl DamageFault {
    /// `is_alone`: whether the plan has no other faults, which could hold up a scrub.
    pub(super) fn new(random: &mut StdRng, number: usize, is_alone: bool) -> Self {
        let stop = pick(random, [Stop::Terminate, Stop::Kill, Stop::PowerLoss]);
        let (situation, hold_ms) = match random.random_range(0..20) {
            0 if is_alone => (Situation::Scrubbed, 0),
            0..6 => (Situation::Running(stop), random.random_range(0..500)),
            6..11 => (Situation::Behind(stop), random.random_range(500..3_000)),
            _ => (Situation::Stopped(stop), 0),
        };
        // The writes that the minority has missed are in the WAL.
        let hits_wal = matches!(situation, Situation::Behind(_)) && random.random_bool(0.4);
        Self {
            number,
            situation,
            class: hits_wal.then_some(FileClass::Wal),
            choice: random.random_range(0..60),
            seed: random.random(),
            delay_ms: random.random_range(0..if is_alone { 100 } else { 5_000 }),
            hold_ms,
        }
    }
}
