//! Filter result cache: records which nodes rejected a class of pods (pods with identical
//! requirements). An entry is valid until its node changes.

use super::topology::Domain;
use crate::reason::Reason;

/// Maximum number of distinct reasons that are cached.
const REASONS_MAX: usize = 1 << REASON_BITS;
/// Low bits of an entry that hold the reason's index. The rest hold the node's change number.
const REASON_BITS: u32 = 10;

/// Caches a pod class's rejections by node-local filters, so that a mostly full cluster is not
/// re-checked for every pod. An entry is valid until its node changes.
#[derive(Clone, Debug, Default)]
pub(crate) struct FilterCache {
    /// By node slot: the node's change number at the rejection, and the reason's index. They are
    /// packed into one word because a search reads most entries.
    refused: Vec<u64>,
    reasons: Vec<Reason>,
    /// The scope of each spread constraint, and the `nodes_changed` value that they are valid for.
    pub scopes: Option<(u64, Vec<SpreadScope>)>,
    /// Whether the class is in the topology's list of cached classes.
    pub kept: bool,
}

/// The part of the cluster that a spread constraint covers.
#[derive(Clone, Debug, Default)]
pub(crate) struct SpreadScope {
    /// The eligible domains, sorted.
    pub domains: Vec<Domain>,
    /// The nodes in those domains whose pods do not count.
    pub excluded: Vec<ExcludedNode>,
}

#[derive(Clone, Debug)]
pub(crate) struct ExcludedNode {
    pub slot: usize,
    pub domain: Domain,
    /// Non-terminating pods that match the constraint.
    pub pods: i64,
    /// The node's change number when `pods` was counted; 0 before that.
    pub counted_at: u64,
}

impl FilterCache {
    pub fn is_empty(&self) -> bool {
        self.refused.is_empty() && self.scopes.is_none()
    }

    /// Clears the cache if its reason table is full. Call it before each decision.
    pub fn make_room(&mut self) {
        if self.reasons.len() >= REASONS_MAX {
            self.reasons.clear();
            self.refused.clear();
        }
    }

    /// The index of the node's cached rejection reason, unless the node has changed since.
    /// `changed` is never 0.
    pub fn refusal(&self, slot: usize, changed: u64) -> Option<usize> {
        let found = *self.refused.get(slot)?;
        let reason = usize::try_from(found % REASONS_MAX as u64).ok()?;
        (found >> REASON_BITS == changed).then_some(reason)
    }

    pub fn reason(&self, number: usize) -> Option<&Reason> {
        self.reasons.get(number)
    }

    /// Caches a rejection and returns the reason's index. Returns the reason itself if the table is
    /// full.
    pub fn refuse(&mut self, slot: usize, changed: u64, reason: Reason) -> Result<usize, Reason> {
        let known = self.reasons.iter().position(|known| *known == reason);
        let number = match known {
            Some(number) => number,
            None if self.reasons.len() >= REASONS_MAX => return Err(reason),
            None => {
                self.reasons.push(reason);
                self.reasons.len() - 1
            }
        };
        if self.refused.len() <= slot {
            self.refused.resize(slot + 1, 0);
        }
        // Change numbers grow by one, so 54 bits never overflow.
        self.refused[slot] = changed << REASON_BITS | number as u64;
        Ok(number)
    }
}
