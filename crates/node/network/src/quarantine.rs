//! Quarantine for objects whose rules nftables rejects, so that the rules of all others still apply.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::command::{CommandError, MAX_ERROR_CHARS, run_with};

/// Time after which the rules of quarantined objects are tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum dry runs per search. Finding one bad object among 5,000 takes about 25.
const MAX_CHECKS: usize = 200;

/// The objects excluded from one table, by "namespace/name", each with nft's error.
#[derive(Default)]
pub struct Quarantine {
    rejected: BTreeMap<String, String>,
    since: Option<Instant>,
}

impl Quarantine {
    /// Releases all objects once the retry interval has passed.
    pub fn expire(&mut self) {
        if self.since.take_if(|since| since.elapsed() >= RETRY_INTERVAL).is_some() {
            self.rejected.clear();
        }
    }

    pub fn contains(&self, name: &str) -> bool {
        self.rejected.contains_key(name)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&String, &String)> {
        self.rejected.iter()
    }

    /// Quarantines the objects in `names` that make the table fail, and returns whether it found
    /// any. `script` renders the table for a subset of `names`, which is passed in the same order.
    pub async fn search(&mut self, names: &[String], script: impl Fn(&[String]) -> String) -> bool {
        let check = |names: &[String]| {
            let script = script(names);
            async move { run_with("nft", &["--check", "-f", "-"], &script).await.map(drop) }
        };
        let found = bisect(names, check).await;
        let any = !found.is_empty();
        if any {
            self.rejected.extend(found);
            self.since.get_or_insert_with(Instant::now);
        }
        any
    }
}

/// Bisects `names` to find each one that `check` rejects when added to those accepted so far.
/// Returns nothing if `check` also rejects an empty table or times out, because then no object is
/// at fault.
async fn bisect<F: Future<Output = Result<(), CommandError>>>(
    names: &[String],
    check: impl Fn(&[String]) -> F,
) -> BTreeMap<String, String> {
    let (mut accepted, mut rejected) = (Vec::new(), BTreeMap::new());
    if check(&[]).await.is_err() {
        return rejected;
    }
    let mut groups = vec![names];
    for _ in 0..MAX_CHECKS {
        let Some(group) = groups.pop() else { break };
        let trial = [&accepted, group].concat();
        match (check(&trial).await, group) {
            (Ok(()), _) => accepted = trial,
            (Err(CommandError::Timeout { .. }), _) => return BTreeMap::new(),
            (Err(error), [name]) => {
                let error = error.to_string();
                let reason = error.lines().next().unwrap_or_default();
                rejected.insert(name.clone(), reason.chars().take(MAX_ERROR_CHARS).collect());
            }
            (Err(_), _) => {
                let (first, second) = group.split_at(group.len() / 2);
                groups.extend([second, first]);
            }
        }
    }
    rejected
}

#[cfg(test)]
#[path = "quarantine_test.rs"]
mod tests;
