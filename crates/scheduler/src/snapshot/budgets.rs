//! PodDisruptionBudget accounting for preemption: tracks how many more pods each budget allows to
//! be evicted.

use std::collections::{BTreeMap, HashMap};

use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use quorate_objects::Selector;

use crate::requirements::PodRequirements;

#[derive(Clone, Debug)]
struct Budget {
    selector: Selector,
    allowed: i64,
}

/// All budgets, by namespace and name.
#[derive(Clone, Debug, Default)]
pub(crate) struct Budgets {
    all: HashMap<String, BTreeMap<String, Budget>>,
}

impl Budgets {
    /// Adds or updates a PDB.
    pub fn set(&mut self, object: &PodDisruptionBudget) {
        let namespace = object.metadata.namespace.clone().unwrap_or_default();
        let name = object.metadata.name.clone().unwrap_or_default();
        let selector = object.spec.as_ref().and_then(|spec| spec.selector.as_ref());
        let selector = selector.and_then(|s| Selector::from_label_selector(s).ok());
        let allowed =
            object.status.as_ref().and_then(|status| status.disruptions_allowed).unwrap_or(0);
        let budget = Budget {
            selector: selector.unwrap_or_else(Selector::nothing),
            allowed: i64::from(allowed),
        };
        self.all.entry(namespace).or_default().insert(name, budget);
    }

    pub fn remove(&mut self, namespace: &str, name: &str) {
        if let Some(budgets) = self.all.get_mut(namespace) {
            budgets.remove(name);
            if budgets.is_empty() {
                self.all.remove(namespace);
            }
        }
    }

    /// Starts a simulation of evictions; see [`BudgetLedger::take`].
    pub fn account(&self) -> BudgetLedger<'_> {
        BudgetLedger { budgets: self, taken: HashMap::new() }
    }

    /// Charges an eviction to the pod's PDBs, until the watch cache shows their new status.
    pub fn spend(&mut self, needs: &PodRequirements) {
        for budget in self.all.get_mut(&needs.namespace).into_iter().flat_map(BTreeMap::values_mut)
        {
            if budget.selector.matches(&needs.labels) {
                budget.allowed -= 1;
            }
        }
    }
}

/// Simulates evictions against the budgets without changing them.
pub(crate) struct BudgetLedger<'a> {
    budgets: &'a Budgets,
    taken: HashMap<(&'a str, &'a str), i64>,
}

impl<'a> BudgetLedger<'a> {
    /// Charges an eviction to each of the pod's PDBs. Returns whether all of them allowed it.
    pub fn take(&mut self, needs: &PodRequirements) -> bool {
        let Some((namespace, budgets)) = self.budgets.all.get_key_value(&needs.namespace) else {
            return true;
        };
        let mut within = true;
        for (name, budget) in budgets {
            if budget.selector.matches(&needs.labels) {
                let taken = self.taken.entry((namespace, name)).or_default();
                *taken += 1;
                within &= *taken <= budget.allowed;
            }
        }
        within
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_budget_frees_its_namespace() {
        let mut budgets = Budgets::default();
        budgets.set(&PodDisruptionBudget::default());
        budgets.remove("", "other");
        assert_eq!(budgets.all.len(), 1);
        budgets.remove("", "");
        assert!(budgets.all.is_empty());
    }
}
