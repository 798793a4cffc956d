//! Memory budget for the ConfigMaps and Secrets that one namespace's pods bring to a node. An object
//! over the budget is sent as a placeholder, so only the pods that use it fail.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use quorate_objects::pod_network::SETTINGS_NAME;
use quorate_objects::service_account::ROOT_CA;
use quorate_objects::{count, kinds, withheld};
use quorate_registry::{Object, ObjectKey};
use serde_json::json;

use crate::is_kind;

/// What an agent of release 0.2 could receive in total, so no working pod is affected.
const BUDGET: usize = 64 << 20;
/// A key costs the agent two allocations and a slot in a map, however short it is.
const KEY_OVERHEAD: usize = 64;
const REASON: &str = "the pods of this namespace on this node use more than 64 MiB of ConfigMaps \
                      and Secrets; put large files in an image or a PVC";

/// The decisions so far for one agent.
#[derive(Default)]
pub(crate) struct ConfigBudget(HashMap<ObjectKey, Entry>);

#[derive(Clone, Copy)]
struct Entry {
    revision: u64,
    /// Computed only if the text alone fits, because it takes a scan of the text.
    cost: Option<usize>,
    is_withheld: bool,
}

impl ConfigBudget {
    /// Corrects `outgoing`, the objects about to be sent, given all that the node's pods refer to.
    /// What the agent already has keeps its share; the rest is admitted from the smallest up.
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

/// The two ConfigMaps that the agent itself needs are free.
fn is_charged(object: &Object) -> bool {
    is_kind(object.kind, &kinds::SECRET)
        || (is_kind(object.kind, &kinds::CONFIG_MAP)
            && ![ROOT_CA, SETTINGS_NAME].contains(&object.name()))
}

/// Its revision is that of no stored object, so the next leader decides again.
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

    /// The names that are sent when `new` joins `old`; placeholders are in parentheses.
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
    fn an_object_over_the_budget_is_withheld_until_it_fits() {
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
    fn short_keys_are_charged_for_their_memory() {
        let keys: Map<_, _> = (0..100_000).map(|n| (n.to_string(), json!(""))).collect();
        let (large, keys) = (sized("a", "large", 60), config_map("a", "keys", &keys.into()));
        assert_eq!(sent(&mut ConfigBudget::default(), &[&large], &[&keys]), ["(keys)"]);
    }
}
