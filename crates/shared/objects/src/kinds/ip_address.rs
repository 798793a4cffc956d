//! IPAddress kind: validation and table columns.

use jiff::Timestamp;
use k8s_openapi::api::networking::v1::IPAddress;

use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::validation::names;

kind!(IPAddress {
    singular: "ipaddress",
    short_names: &["ip"],
    // The leader derives it from a Service.
    on_restore: Keep,
    columns: ["NAME", "PARENTREF"],
});

impl Typed for IPAddress {
    fn validate(&self, errors: &mut Errors) {
        let parent = &self.spec.parent_ref;
        let at = |field: &str| format!("spec.parentRef.{field}");
        errors.check(at("group"), names::non_empty(&parent.group), names::dns1123_subdomain);
        errors.check(at("namespace"), names::non_empty(&parent.namespace), names::path_segment);
        for (field, value) in [("resource", &parent.resource), ("name", &parent.name)] {
            errors.required_name(at(field), value, names::path_segment);
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut Errors) {
        errors.immutable("spec.parentRef", &self.spec.parent_ref, &old.spec.parent_ref);
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        let parent = &self.spec.parent_ref;
        let group = names::non_empty(&parent.group).map(|group| format!(".{group}"));
        let namespace = names::non_empty(&parent.namespace).map(|name| format!("/{name}"));
        let (group, namespace) = (group.unwrap_or_default(), namespace.unwrap_or_default());
        vec![format!("{}{group}{namespace}/{}", parent.resource, parent.name)]
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::kinds_test::{with, wrong, wrong_update};

    #[test]
    fn the_name_is_a_canonical_address_and_the_parent_is_immutable() {
        let address = json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "IPAddress",
            "metadata": {"name": "255.255.255.255"},
            "spec": {"parentRef": {"group": "mygroup", "resource": "things", "name": "a"}},
        });
        let named = |name: &str| wrong(with(address.clone(), "/metadata/name", json!(name))).len();
        let names = ["255.255.255.255", "fe80::42:1dff:fe84:f9e2", "fe80:0::1", "10.0.0.01", "web"];
        assert_eq!(names.map(named), [0, 0, 1, 1, 1]);
        assert_eq!(wrong(with(address.clone(), "/spec/parentRef/resource", json!(""))).len(), 1);
        let moved = with(address.clone(), "/spec/parentRef/name", json!("b"));
        assert_eq!(wrong_update(moved, address).len(), 1);
    }
}
