//! Rule coverage: whether a user's rules allow everything that another rule allows.
//!
//! A rule allows the Cartesian product of its groups, resources, verbs and names, which is too
//! large to enumerate. Values matched by the same set of held rules are equivalent, so the search
//! recurses on only one of them. A step budget bounds the remaining work.

use std::collections::HashSet;

use k8s_openapi::api::rbac::v1::PolicyRule;

use super::{url_matches, value_matches};

/// Maximum string comparisons per check. A long string costs one extra step per [`STEP_BYTES`].
const MAX_STEPS: usize = 20_000_000;
const STEP_BYTES: usize = 64;

/// The check exceeded its step budget.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("comparing its rules with the user's takes more than {MAX_STEPS} steps")]
pub(crate) struct TooComplex;

/// Selects one of a rule's list fields.
#[derive(Clone, Copy, PartialEq, Eq)]
enum List {
    Groups,
    Resources,
    Verbs,
    Names,
    Urls,
}

impl List {
    fn of(self, rule: &PolicyRule) -> &[String] {
        let list = match self {
            Self::Verbs => return &rule.verbs,
            Self::Groups => &rule.api_groups,
            Self::Resources => &rule.resources,
            Self::Names => &rule.resource_names,
            Self::Urls => &rule.non_resource_urls,
        };
        list.as_deref().unwrap_or_default()
    }

    fn matches(self, held: &str, wanted: &str) -> bool {
        match self {
            Self::Groups | Self::Verbs => value_matches(held, wanted),
            Self::Names => held == wanted,
            Self::Urls => url_matches(held, wanted),
            Self::Resources => {
                let is_subresource = |name: &str| {
                    wanted.split_once('/').is_some_and(|(_, subresource)| subresource == name)
                };
                value_matches(held, wanted) || held.strip_prefix("*/").is_some_and(is_subresource)
            }
        }
    }
}

/// The rules that a user holds, and the remaining step budget for coverage checks.
pub(crate) struct Coverage<'a> {
    held: &'a [PolicyRule],
    steps_left: usize,
}

impl<'a> Coverage<'a> {
    pub fn new(held: &'a [PolicyRule]) -> Self {
        Self { held, steps_left: MAX_STEPS }
    }

    /// Whether the held rules together allow everything that `rule` allows.
    pub fn covers(&mut self, rule: &PolicyRule) -> Result<bool, TooComplex> {
        const URLS: &[List] = &[List::Urls, List::Verbs];
        const RESOURCES: &[List] = &[List::Groups, List::Resources, List::Verbs, List::Names];
        self.spend(self.held.len())?;
        let all: Vec<usize> = (0..self.held.len()).collect();
        for lists in [URLS, RESOURCES] {
            let is_empty =
                lists.iter().any(|list| *list != List::Names && list.of(rule).is_empty());
            if !is_empty && !self.covers_product(&all, lists, rule)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether each combination of the rule's values in `lists` matches one of the `candidates`.
    fn covers_product(
        &mut self,
        candidates: &[usize],
        lists: &[List],
        rule: &PolicyRule,
    ) -> Result<bool, TooComplex> {
        let Some((&list, rest)) = lists.split_first() else { return Ok(!candidates.is_empty()) };
        if list == List::Names {
            // A rule without `resourceNames` allows every name, so only another rule without names
            // can cover it.
            self.spend(candidates.len())?;
            let any_name = candidates.iter().any(|index| list.of(&self.held[*index]).is_empty());
            if any_name || list.of(rule).is_empty() {
                return Ok(any_name);
            }
        }
        let mut followed = HashSet::new();
        for wanted in list.of(rule) {
            let matching = self.matching(candidates, list, wanted)?;
            if followed.contains(&matching) {
                continue;
            }
            if matching.is_empty() || !self.covers_product(&matching, rest, rule)? {
                return Ok(false);
            }
            followed.insert(matching);
        }
        Ok(true)
    }

    fn matching(
        &mut self,
        candidates: &[usize],
        list: List,
        wanted: &str,
    ) -> Result<Vec<usize>, TooComplex> {
        let mut matching = Vec::new();
        for &index in candidates {
            let held = list.of(&self.held[index]);
            let found = held.iter().position(|held| list.matches(held, wanted));
            let compared = 1 + found.unwrap_or(held.len());
            self.spend(compared.saturating_mul(1 + wanted.len() / STEP_BYTES))?;
            matching.extend(found.map(|_| index));
        }
        Ok(matching)
    }

    fn spend(&mut self, steps: usize) -> Result<(), TooComplex> {
        self.steps_left = self.steps_left.checked_sub(steps).ok_or(TooComplex)?;
        Ok(())
    }
}

#[cfg(test)]
#[path = "coverage_test.rs"]
mod tests;
