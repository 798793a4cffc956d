//! Recorded history of the guestbook on installed machines: its rows, its data directories, and its
//! containers around network outages.

use serde::{Deserialize, Serialize};

use super::Container;
use crate::history::Nanos;

/// What a plan with machine faults records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuestbookHistory {
    /// The entries that a guestbook acknowledged.
    pub acknowledged: Vec<AcknowledgedRow>,
    /// The contents of each database, after each step.
    pub reads: Vec<TableRead>,
    /// The data directories on all machines, before the first step and after each.
    pub directories: Vec<DataDirectory>,
    /// One for each network outage.
    pub outages: Vec<Outage>,
}

/// An entry that was acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcknowledgedRow {
    pub project: String,
    /// The entry's text; unique.
    pub row: u64,
    pub at: Nanos,
}

/// A read of all entries from the database that the project uses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableRead {
    pub project: String,
    /// The step that came before.
    pub after: String,
    /// When the read began.
    pub sent: Nanos,
    pub rows: Vec<u64>,
}

/// A PostgreSQL data directory that was found on a machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataDirectory {
    pub project: String,
    /// The step that came before.
    pub after: String,
    pub machine: String,
    pub path: String,
    /// PostgreSQL's system identifier, which each `initdb` chooses anew.
    pub system_id: String,
}

/// The running containers around a network outage of one machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    pub fault: String,
    /// The machine that was cut off.
    pub machine: String,
    /// On all machines, before the outage.
    pub before: Vec<Container>,
    /// On the machine that was cut off, in the last second of the outage.
    pub during: Vec<Container>,
    /// On all machines, after convergence.
    pub after: Vec<Container>,
    /// The store's revision once `after` was listed.
    pub revision: u64,
}
