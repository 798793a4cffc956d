//! LimitRange kind: defaults, validation and table columns.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{LimitRange, LimitRangeItem};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as ApiQuantity;

use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::validation::{names, ratchet, resource_names};
use crate::values::quantity::{Quantity, canonicalize_list, parsed};

kind!(LimitRange {
    singular: "limitrange",
    short_names: &["limits"],
    on_restore: RollBack,
    columns: ["NAME", "CREATED AT"],
});

impl Typed for LimitRange {
    /// Of containers: what is not said about defaults follows from the bounds.
    fn set_defaults(&mut self) {
        for item in self.spec.iter_mut().flat_map(|spec| &mut spec.limits) {
            for list in [
                &mut item.min,
                &mut item.max,
                &mut item.default,
                &mut item.default_request,
                &mut item.max_limit_request_ratio,
            ] {
                canonicalize_list(list);
            }
            if item.type_ != "Container" {
                continue;
            }
            let max = item.max.clone().unwrap_or_default();
            let min = item.min.clone().unwrap_or_default();
            fill(&mut item.default, &max);
            let default = item.default.clone().unwrap_or_default();
            fill(&mut item.default_request, &default);
            fill(&mut item.default_request, &min);
        }
    }

    fn validate(&self, errors: &mut Errors) {
        let limits = self.spec.as_ref().map(|spec| spec.limits.as_slice()).unwrap_or_default();
        for (index, item) in limits.iter().enumerate() {
            validate_item(item, &format!("spec.limits[{index}]"), errors);
        }
    }

    fn validate_limits(&self, old: Option<&Self>, errors: &mut Errors) {
        ratchet::validate(self, old, validate_ratcheted, errors);
    }
}

type Quantities = BTreeMap<String, ApiQuantity>;

fn fill(map: &mut Option<Quantities>, from: &Quantities) {
    for (name, quantity) in from {
        let map = map.get_or_insert_default();
        map.entry(name.clone()).or_insert_with(|| quantity.clone());
    }
}

fn validate_item(item: &LimitRangeItem, path: &str, errors: &mut Errors) {
    let kind = item.type_.as_str();
    // A qualified type belongs to a third-party admission plugin.
    if !kind.contains('/') {
        let types = ["Container", "PersistentVolumeClaim", "Pod"];
        errors.one_of(format!("{path}.type"), Some(kind), &types);
    } else if let Err(message) = names::label_key(kind) {
        errors.invalid(format!("{path}.type"), kind, message);
    }
    if kind == "Pod" {
        for (field, set) in [
            ("default", item.default.iter().any(|map| !map.is_empty())),
            ("defaultRequest", item.default_request.iter().any(|map| !map.is_empty())),
        ] {
            if set {
                let text = "may not be specified when `type` is 'Pod'";
                errors.forbidden(format!("{path}.{field}"), text);
            }
        }
    }
    let mut amounts = BTreeMap::new();
    for (field, map) in [
        ("min", &item.min),
        ("defaultRequest", &item.default_request),
        ("default", &item.default),
        ("max", &item.max),
        ("maxLimitRequestRatio", &item.max_limit_request_ratio),
    ] {
        for (name, quantity) in map.iter().flatten() {
            match Quantity::parse(&quantity.0) {
                Ok(value) => {
                    amounts.insert((field, name.as_str()), value);
                }
                Err(error) => {
                    let path = format!("{path}.{field}[{name}]");
                    errors.invalid(path, &quantity.0, error.to_string());
                }
            }
        }
    }
    // Each of these must not be above those that follow it.
    const ORDER: [&str; 4] = ["min", "defaultRequest", "default", "max"];
    for (place, low) in ORDER.iter().enumerate() {
        for high in &ORDER[place + 1..] {
            for ((field, name), value) in amounts.iter().filter(|((field, _), _)| field == low) {
                let Some(bound) = amounts.get(&(*high, *name)).filter(|bound| value > bound) else {
                    continue;
                };
                let text = format!("{field} value {value} is greater than {high} value {bound}");
                errors.invalid(format!("{path}.{field}[{name}]"), value.to_string(), text);
            }
        }
    }
}

/// Rules that stored LimitRanges may violate.
fn validate_ratcheted(range: &LimitRange, errors: &mut Errors) {
    let mut types = BTreeSet::new();
    for (index, item) in range.spec.iter().flat_map(|spec| &spec.limits).enumerate() {
        let path = format!("spec.limits[{index}]");
        if !types.insert(&item.type_) {
            errors.duplicate(format!("{path}.type"), &item.type_);
        }
        let bounded = item.min.iter().chain(&item.max).any(|map| map.contains_key("storage"));
        if item.type_ == "PersistentVolumeClaim" && !bounded {
            let text =
                "either minimum or maximum storage value is required, but neither was provided";
            errors.required(format!("{path}.limits"), text);
        }
        validate_resources(item, &path, errors);
    }
}

/// Errors show parsed amounts, because ratcheting must not depend on the stored notation.
fn validate_resources(item: &LimitRangeItem, path: &str, errors: &mut Errors) {
    let rule: fn(&str) -> names::Check = match item.type_.as_str() {
        "Container" | "Pod" => resource_names::of_container,
        _ => resource_names::any,
    };
    let lists =
        [&item.min, &item.max, &item.default, &item.default_request, &item.max_limit_request_ratio];
    let used: BTreeSet<&String> = lists.into_iter().flatten().flat_map(BTreeMap::keys).collect();
    for name in used {
        errors.check(format!("{path}[{name}]"), Some(name), rule);
        let [min, max, limit, request, ratio] =
            lists.map(|list| list.as_ref().and_then(|list| list.get(name)).map(parsed));
        if let Some(ratio) = ratio {
            let path = format!("{path}.maxLimitRequestRatio[{name}]");
            let millis = |amount: Quantity| i128::from(amount.millis());
            if ratio < Quantity::from_units(1) {
                errors.invalid(path, ratio.to_string(), format!("ratio {ratio} is less than 1"));
            } else if let (Some(min), Some(max)) = (min, max)
                && millis(ratio) * millis(min) > millis(max) * 1000
            {
                let text = format!("ratio {ratio} is greater than max/min");
                errors.invalid(path, ratio.to_string(), text);
            }
        }
        if let (Some(limit), Some(request)) = (limit, request)
            && limit != request
            && !resource_names::can_overcommit(name)
        {
            let text = format!("must equal the default value {limit}");
            errors.invalid(format!("{path}.defaultRequest[{name}]"), request.to_string(), text);
        }
    }
}

#[cfg(test)]
#[path = "limit_range_test.rs"]
mod tests;
