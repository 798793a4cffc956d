//! Memory budget for the ConfigMaps and Secrets that one namespace's pods use on a node. An object
//! over the budget is sent as a placeholder, so only the pods that use it fail.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use quorate_objects::pod_network::SETTINGS_NAME;
use quorate_objects::service_account::ROOT_CA;
use quorate_objects::{count, kinds, withheld};
use quorate_registry::{Object, ObjectKey};
use serde_json::json;

use crate::is_kind;

/// Lowering it would break pods that run today.
const BUDGET: usize = 64 << 20;
/// Bytes charged per key: even a short key costs the agent two allocations and a map slot.
const KEY_OVERHEAD: usize = 64;
const REASON: &str = "the pods of this namespace on this node use more than 64 MiB of ConfigMaps \
                      and Secrets; put large files in an image or a PVC";

/// Tracks which objects were sent to one agent and which were withheld.
#[derive(Default)]
pub(crate) struct ConfigBudget(HashMap<ObjectKey, Entry>);

#[derive(Clone, Copy)]
struct Entry {
    revision: u64,
    /// Computed only if the raw JSON fits the budget, because it requires scanning the JSON.
    cost: Option<usize>,
    is_withheld: bool,
}

impl ConfigBudget {
    /// Applies the budget to `outgoing`, the objects about to be sent. `referenced` is everything
    /// that the node's pods use. Objects that the agent already has are charged first, then the
    /// others from smallest to largest.
    pub fn enforce(
        &mut self,
        mut referenced: Vec<Arc<Object>>,
        outgoing: &mut BTreeMap<ObjectKey, Arc<Object>>,
    ) {
        let previous = std::mem::take(&mut self.0);
        referenced.retain(|object| is_charged(object));
        referenced.sort_by_cached_key(|object| {
            let key = object.key();
            let has = previous.get(&key).map_or(!outgoing.contains_key(&key), |e| !e.is_withheld);
            (!has, outgoing.contains_key(&key), object.json.len())
        });
        let mut budgets = HashMap::new();
        for object in &referenced {
            let (key, left) = (object.key(), budgets.entry(object.namespace()).or_insert(BUDGET));
            let before = previous.get(&key).filter(|entry| entry.revision == object.revision);
            let measure = || object.json.len() + KEY_OVERHEAD * count::of_json(&object.json);
            let cost = (before.and_then(|entry| entry.cost))
                .or_else(|| (object.json.len() <= *left).then(measure));
            let rest = cost.and_then(|cost| left.checked_sub(cost));
            *left = rest.unwrap_or(*left);
            let was_withheld = before.is_some_and(|entry| entry.is_withheld);
            match (rest, was_withheld) {
                (Some(_), true) => drop(outgoing.insert(key.clone(), Arc::clone(object))),
                (Some(_), false) => {}
                (None, true) if !outgoing.contains_key(&key) => {}
                (None, _) => {
                    outgoing.remove(&key);
                    outgoing.extend(placeholder(object).map(|one| (key.clone(), one)));
                }
            }
            let entry = Entry { revision: object.revision, cost, is_withheld: rest.is_none() };
            self.0.insert(key, entry);
        }
    }
}

/// Whether the object counts against the budget. The two ConfigMaps that the agent itself needs are
/// exempt.
fn is_charged(object: &Object) -> bool {
    is_kind(object.kind, &kinds::SECRET)
        || (is_kind(object.kind, &kinds::CONFIG_MAP)
            && ![ROOT_CA, SETTINGS_NAME].contains(&object.name()))
}

/// Builds the placeholder for a withheld object. Its revision of 0 matches no stored object, so the
/// next leader re-evaluates it.
fn placeholder(object: &Object) -> Option<Arc<Object>> {
    let value = json!({"apiVersion": "v1", "kind": object.kind.kind, "metadata": {
        "namespace": object.namespace(), "name": object.name(), "uid": object.uid(),
        "annotations": {withheld::ANNOTATION: REASON},
    }});
    let built = Object::from_value(object.kind, value, 0);
    built
        .inspect_err(|error| tracing::error!(%error, "failed to build placeholder"))
        .ok()
        .map(Arc::new)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use serde_json::{Map, Value};

    use super::*;

    fn config_map(namespace: &str, name: &str, data: &Value) -> Arc<Object> {
        let metadata = json!({"namespace": namespace, "name": name});
        let value =
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data});
        Arc::new(Object::from_value(&kinds::CONFIG_MAP, value, 7).unwrap())
    }

    fn sized(namespace: &str, name: &str, mebibytes: usize) -> Arc<Object> {
        config_map(namespace, name, &json!({"k": "x".repeat(mebibytes << 20)}))
    }

    /// The names of the objects sent when `new` is added to `old`. Placeholders are in parentheses.
    fn sent(budget: &mut ConfigBudget, old: &[&Arc<Object>], new: &[&Arc<Object>]) -> Vec<String> {
        let mut outgoing = new.iter().map(|object| (object.key(), Arc::clone(object))).collect();
        budget.enforce(old.iter().chain(new).copied().cloned().collect(), &mut outgoing);
        let name = |object: &Arc<Object>| match withheld::reason(&object.meta) {
            Some(_) => format!("({})", object.name()),
            None => object.name().to_owned(),
        };
        outgoing.values().map(name).collect()
    }

    #[test]
    fn withholds_over_budget_object_until_it_fits() {
        let (first, second) = (sized("a", "first", 40), sized("a", "second", 30));
        let other = sized("b", "other", 30);
        let mut budget = ConfigBudget::default();
        assert_eq!(sent(&mut budget, &[], &[&first]), ["first"]);
        assert_eq!(sent(&mut budget, &[&first], &[&second, &other]), ["(second)", "other"]);
        assert!(sent(&mut budget, &[&first, &second, &other], &[]).is_empty());
        assert_eq!(sent(&mut budget, &[&second, &other], &[]), ["second"]);

        let mut next_leader = ConfigBudget::default();
        assert_eq!(sent(&mut next_leader, &[&first], &[&second]), ["(second)"]);
    }

    #[test]
    fn per_key_overhead_counts_against_budget() {
        let keys: Map<_, _> = (0..100_000).map(|n| (n.to_string(), json!(""))).collect();
        let (large, keys) = (sized("a", "large", 60), config_map("a", "keys", &keys.into()));
        assert_eq!(sent(&mut ConfigBudget::default(), &[&large], &[&keys]), ["(keys)"]);
    }
}
