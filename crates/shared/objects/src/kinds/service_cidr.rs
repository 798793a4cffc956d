//! ServiceCIDR kind: validation and table columns.

use ipnet::IpNet;
use jiff::Timestamp;
use k8s_openapi::api::networking::v1::ServiceCIDR;

use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::validation::names::Check;

kind!(ServiceCIDR {
    singular: "servicecidr",
    has_status: true,
    on_restore: RollBack,
    columns: ["NAME", "CIDRS", "AGE"],
});

impl Typed for ServiceCIDR {
    fn set_defaults(&mut self) {
        self.status.get_or_insert_default();
    }

    fn validate(&self, errors: &mut Errors) {
        let cidrs = cidrs(self);
        match cidrs {
            [] => errors.required("spec.cidrs", "at least one CIDR required"),
            [_] => {}
            [one, other] if one.contains(':') != other.contains(':') => {}
            _ => errors.invalid("spec.cidrs", cidrs, "may have one CIDR of each IP family"),
        }
        for (index, cidr) in cidrs.iter().enumerate() {
            errors.check(format!("spec.cidrs[{index}]"), Some(cidr.as_str()), canonical_cidr);
        }
    }

    /// A CIDR of the other IP family may be appended.
    fn validate_update(&self, old: &Self, errors: &mut Errors) {
        if !cidrs(self).starts_with(cidrs(old)) {
            errors.invalid("spec.cidrs", cidrs(self), "field is immutable");
        }
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        vec![cidrs(self).join(",")]
    }
}

fn cidrs(object: &ServiceCIDR) -> &[String] {
    object.spec.as_ref().and_then(|spec| spec.cidrs.as_deref()).unwrap_or_default()
}

fn canonical_cidr(text: &str) -> Check {
    match text.parse::<IpNet>().map(|network| network.trunc().to_string()) {
        Ok(canonical) if canonical == text => Ok(()),
        Ok(canonical) => Err(format!("must be in canonical form ({canonical})")),
        Err(_) => Err("must be a valid CIDR, such as 10.9.8.0/24 or 2001:db8::/64".into()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::kinds_test::{wrong, wrong_update};

    fn with_cidrs(cidrs: &str) -> Value {
        let cidrs: Vec<&str> = cidrs.split_whitespace().collect();
        json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR",
            "metadata": {"name": "a"}, "spec": {"cidrs": cidrs},
        })
    }

    #[test]
    fn cidrs_are_canonical_and_can_only_be_appended() {
        for invalid in ["", "10.0.0.1/24", "10.0.0.0", "10.0.0.0/24 10.1.0.0/24"] {
            assert_eq!(wrong(with_cidrs(invalid)).len(), 1, "{invalid}");
        }
        let change = |cidrs: &str| wrong_update(with_cidrs(cidrs), with_cidrs("10.0.0.0/24")).len();
        assert_eq!(["10.0.0.0/24 2001:db8::/64", "10.1.0.0/24"].map(change), [0, 1]);
    }
}
