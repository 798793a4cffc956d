//! Index of the Services' selectors, so that a pod's change does not visit every Service.

use std::collections::{BTreeMap, HashMap};

use crate::framework::Key;

type Labels = BTreeMap<String, String>;
/// A namespace, and a label's name and value.
type Label = (String, String, String);

/// Files each selector under one of its labels: the one with the fewest selectors so far.
#[derive(Default)]
pub(super) struct SelectorIndex {
    by_label: HashMap<Label, HashMap<Key, Labels>>,
    filed_under: HashMap<Key, Label>,
}

impl SelectorIndex {
    /// Replaces or removes a Service's selector.
    pub fn set(&mut self, service: &Key, selector: Option<&Labels>) {
        if let Some(label) = self.filed_under.remove(service)
            && let Some(services) = self.by_label.get_mut(&label)
        {
            services.remove(service);
            if services.is_empty() {
                self.by_label.remove(&label);
            }
        }
        let Some(selector) = selector else { return };
        let rarest = scoped(&service.namespace, selector)
            .min_by_key(|label| self.by_label.get(label).map_or(0, HashMap::len));
        if let Some(label) = rarest {
            self.filed_under.insert(service.clone(), label.clone());
            self.by_label.entry(label).or_default().insert(service.clone(), selector.clone());
        }
    }

    /// The Services that select a pod.
    pub fn matching(&self, namespace: &str, labels: &Labels) -> Vec<&Key> {
        scoped(namespace, labels)
            .filter_map(|label| self.by_label.get(&label))
            .flatten()
            .filter(|(_, wanted)| {
                wanted.iter().all(|(name, value)| labels.get(name) == Some(value))
            })
            .map(|(service, _)| service)
            .collect()
    }
}

fn scoped(namespace: &str, labels: &Labels) -> impl Iterator<Item = Label> {
    labels.iter().map(move |(name, value)| (namespace.to_owned(), name.clone(), value.clone()))
}

#[cfg(test)]
#[path = "selectors_test.rs"]
mod tests;
