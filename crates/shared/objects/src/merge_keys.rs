//! Merge keys: the table of built-in list fields that patches and server-side apply merge item by
//! item, from the Kubernetes API reference. All other lists are replaced as a whole.

use serde_json::Value;

/// A list that is merged by item.
#[derive(Debug)]
pub struct ListRule {
    field: &'static str,
    /// The field that contains it; "" for any.
    parent: &'static str,
    /// The key of strategic merge patches; "" for a set of plain values.
    pub strategic: &'static str,
    /// The keys of server-side apply; none: it is replaced as a whole (or is a set, as above).
    pub apply: &'static [&'static str],
}

const fn list(
    field: &'static str,
    parent: &'static str,
    strategic: &'static str,
    apply: &'static [&'static str],
) -> ListRule {
    ListRule { field, parent, strategic, apply }
}

const LISTS: &[ListRule] = &[
    list("containers", "", "name", &["name"]),
    list("initContainers", "", "name", &["name"]),
    list("ephemeralContainers", "", "name", &["name"]),
    list("env", "", "name", &["name"]),
    list("volumes", "", "name", &["name"]),
    list("volumeMounts", "", "mountPath", &["mountPath"]),
    list("volumeDevices", "", "devicePath", &["devicePath"]),
    list("imagePullSecrets", "spec", "name", &["name"]),
    list("secrets", "", "name", &["name"]),
    list("hostAliases", "", "ip", &["ip"]),
    list("topologySpreadConstraints", "", "topologyKey", &["topologyKey", "whenUnsatisfiable"]),
    list("schedulingGates", "", "name", &["name"]),
    list("resourceClaims", "spec", "name", &["name"]),
    list("podIPs", "", "ip", &["ip"]),
    list("hostIPs", "", "ip", &[]),
    list("ports", "containers", "containerPort", &["containerPort", "protocol"]),
    list("ports", "initContainers", "containerPort", &["containerPort", "protocol"]),
    list("ports", "ephemeralContainers", "containerPort", &["containerPort", "protocol"]),
    list("ports", "spec", "port", &["port", "protocol"]),
    list("conditions", "", "type", &["type"]),
    list("addresses", "status", "type", &["type"]),
    list("webhooks", "", "name", &["name"]),
    list("matchConditions", "webhooks", "name", &["name"]),
    list("variables", "spec", "name", &["name"]),
    list("drivers", "spec", "name", &["name"]),
    list("podCIDRs", "", "", &[]),
    list("finalizers", "", "", &[]),
    list("ownerReferences", "", "uid", &["uid"]),
];

/// The rule for the list `field`, if it is merged by item. `parent` is the field that contains it;
/// fields within items have their list as the parent.
#[must_use]
pub fn rule(parent: &str, field: &str) -> Option<&'static ListRule> {
    LISTS.iter().find(|rule| rule.field == field && ["", parent].contains(&rule.parent))
}

/// What a key field is when an item leaves it out.
#[must_use]
pub fn key_default(key: &str) -> Option<&'static str> {
    (key == "protocol").then_some("TCP")
}

impl ListRule {
    /// A text that is equal for two versions of the same item. It includes all known keys: port 53
    /// over UDP is not port 53 over TCP, though strategic merge patches treat them as one.
    #[must_use]
    pub fn key(&self, item: &Value) -> String {
        if self.strategic.is_empty() {
            return item.to_string();
        }
        let keys = match self.apply {
            [] => std::slice::from_ref(&self.strategic),
            keys => keys,
        };
        let value = |key: &&str| match &item[*key] {
            Value::Null => Value::from(key_default(key)),
            value => value.clone(),
        };
        keys.iter().map(value).collect::<Value>().to_string()
    }
}

#[cfg(test)]
#[path = "merge_keys_test.rs"]
mod tests;
