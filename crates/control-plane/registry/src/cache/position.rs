//! Watch position: where a watch of one kind continues on another master. Unlike a revision, it can
//! point into the initial list, or between the events of one transaction.

use std::fmt;
use std::str::FromStr;

use crate::error::RegistryError;

/// The point from which a watch resumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WatchPosition {
    /// The watch is still within its initial list.
    pub listing: bool,
    /// The revision of the initial list while `listing`; otherwise the last fully delivered
    /// revision.
    pub revision: u64,
    /// Events already delivered: from the list while `listing`, otherwise from the next revision.
    pub delivered: usize,
}

impl WatchPosition {
    pub(super) fn after(revision: u64) -> Self {
        Self { listing: false, revision, delivered: 0 }
    }

    /// Advances past one object event at `revision`.
    pub(super) fn advance(&mut self, revision: u64) {
        let previous = revision.saturating_sub(1);
        if !self.listing && previous != self.revision {
            *self = Self::after(previous);
        }
        self.delivered += 1;
    }
}

impl fmt::Display for WatchPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let phase = if self.listing { "list:" } else { "" };
        write!(f, "{phase}{}+{}", self.revision, self.delivered)
    }
}

impl FromStr for WatchPosition {
    type Err = RegistryError;

    fn from_str(text: &str) -> Result<Self, RegistryError> {
        let in_list = text.strip_prefix("list:");
        let parse = || {
            let (revision, delivered) = in_list.unwrap_or(text).split_once('+')?;
            let (revision, delivered) = (revision.parse().ok()?, delivered.parse().ok()?);
            Some(Self { listing: in_list.is_some(), revision, delivered })
        };
        parse().ok_or_else(|| {
            RegistryError::BadRequest(format!("{text:?} is not a valid watch position"))
        })
    }
}
