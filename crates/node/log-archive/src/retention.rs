//! Retention policy: an age limit, and a size limit that is shared fairly.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::index::{Index, Indexed};

pub const MAX_AGE_SECONDS: i64 = 7 * 24 * 3600;
pub const MAX_BYTES: u64 = 256 << 20;
pub const MAX_BYTES_UNDER_PRESSURE: u64 = 16 << 20;
/// Each entry counts as at least this, so that the size limit also bounds their number.
pub const MIN_CHARGE: u64 = 128 << 10;

/// Removes the expired entries. Then, until the rest fits `limit`, removes the oldest entry of the
/// largest workload in the largest namespace. Returns the ids.
pub fn take_excess(index: &mut Index, limit: u64, now: i64) -> Vec<String> {
    let is_expired = |one: &Indexed| now.saturating_sub(one.archived) > MAX_AGE_SECONDS;
    let all = index.entries();
    if !all.iter().any(is_expired) && all.iter().map(charge).sum::<u64>() <= limit {
        return Vec::new();
    }
    let (mut excess, mut rest): (Vec<&Indexed>, Vec<&Indexed>) =
        all.iter().partition(|one| is_expired(one));
    rest.sort_by_key(|one| Reverse((one.archived, one.ended_millis)));
    let rest = interleave(rest, |one| (one.namespace, one.workload));
    let mut total = 0;
    for one in interleave(rest, |one| one.namespace) {
        total += charge(one);
        if total > limit {
            excess.push(one);
        }
    }
    let ids: Vec<String> = excess.into_iter().map(|one| one.id.text()).collect();
    for id in &ids {
        index.remove(id);
    }
    ids
}

/// Fair queuing: orders entries by what their group takes up to and including them.
fn interleave<K: Ord>(entries: Vec<&Indexed>, group: impl Fn(&Indexed) -> K) -> Vec<&Indexed> {
    let mut totals: BTreeMap<K, u64> = BTreeMap::new();
    let mut ranked = Vec::new();
    for one in entries {
        let total = totals.entry(group(one)).or_default();
        *total += charge(one);
        ranked.push((*total, one));
    }
    ranked.sort_by_key(|(total, _)| *total);
    ranked.into_iter().map(|(_, one)| one).collect()
}

fn charge(entry: &Indexed) -> u64 {
    u64::from(entry.file_size).max(MIN_CHARGE)
}
