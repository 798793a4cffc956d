//! PriorityLevelConfiguration kind: defaults, validation and table columns.

use jiff::Timestamp;
use k8s_openapi::api::flowcontrol::v1::{
    LimitedPriorityLevelConfiguration, PriorityLevelConfiguration, QueuingConfiguration,
};

use super::flow_schema::validate_conditions;
use crate::domain::flow_control::EXEMPT;
use crate::error::Errors;
use crate::kind::{Typed, kind};

const DEFAULT_SHARES: i32 = 30;
const DEFAULT_QUEUES: i32 = 64;
const DEFAULT_HAND_SIZE: i32 = 8;
const DEFAULT_QUEUE_LENGTH: i32 = 50;
const MAX_QUEUES: i32 = 10_000_000;
/// Kubernetes deals a hand of queues from a hash of this many bits.
const MAX_HAND_BITS: f64 = 60.0;

kind!(PriorityLevelConfiguration {
    singular: "prioritylevelconfiguration",
    has_status: true,
    on_restore: RollBack,
    columns: [
        "NAME",
        "TYPE",
        "NOMINALCONCURRENCYSHARES",
        "QUEUES",
        "HANDSIZE",
        "QUEUELENGTHLIMIT",
        "AGE"
    ],
});

impl Typed for PriorityLevelConfiguration {
    fn set_defaults(&mut self) {
        self.status.get_or_insert_default();
        if let Some(exempt) = &mut self.spec.exempt {
            exempt.nominal_concurrency_shares.get_or_insert(0);
            exempt.lendable_percent.get_or_insert(0);
        }
        let Some(limited) = &mut self.spec.limited else { return };
        limited.nominal_concurrency_shares.get_or_insert(DEFAULT_SHARES);
        limited.lendable_percent.get_or_insert(0);
        let Some(queuing) = &mut limited.limit_response.queuing else { return };
        for (field, default) in [
            (&mut queuing.queues, DEFAULT_QUEUES),
            (&mut queuing.hand_size, DEFAULT_HAND_SIZE),
            (&mut queuing.queue_length_limit, DEFAULT_QUEUE_LENGTH),
        ] {
            *field = field.filter(|value| *value != 0).or(Some(default));
        }
    }

    fn validate(&self, errors: &mut Errors) {
        let spec = &self.spec;
        errors.one_of("spec.type", Some(spec.type_.as_str()), &["Exempt", "Limited"]);
        let is_exempt = spec.type_ == "Exempt";
        if is_exempt != (self.metadata.name.as_deref() == Some(EXEMPT)) {
            let text = "must be Exempt if and only if the name is \"exempt\"";
            errors.invalid("spec.type", &spec.type_, text);
        }
        match &spec.limited {
            Some(_) if is_exempt => {
                errors.forbidden("spec.limited", "requires the type Limited");
            }
            Some(limited) => validate_limited(limited, errors),
            None if is_exempt => {}
            None => errors.required("spec.limited", "must be set when type is Limited"),
        }
        match &spec.exempt {
            Some(exempt) if is_exempt => {
                let shares = exempt.nominal_concurrency_shares;
                validate_shares("spec.exempt", shares, exempt.lendable_percent, errors);
            }
            Some(_) => errors.forbidden("spec.exempt", "requires the type Exempt"),
            None => {}
        }
        let conditions = self.status.iter().flat_map(|status| status.conditions.iter().flatten());
        validate_conditions(conditions.map(|condition| condition.type_.as_str()), errors);
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        let limited = self.spec.limited.as_ref();
        let queuing = limited.and_then(|limited| limited.limit_response.queuing.as_ref());
        let cell = |value: Option<i32>| value.map_or_else(|| "<none>".into(), |n| n.to_string());
        vec![
            self.spec.type_.clone(),
            cell(limited.and_then(|limited| limited.nominal_concurrency_shares)),
            cell(queuing.and_then(|queuing| queuing.queues)),
            cell(queuing.and_then(|queuing| queuing.hand_size)),
            cell(queuing.and_then(|queuing| queuing.queue_length_limit)),
        ]
    }
}

fn validate_shares(path: &str, shares: Option<i32>, lendable: Option<i32>, errors: &mut Errors) {
    errors.non_negative(format!("{path}.nominalConcurrencyShares"), shares.map(i64::from));
    if let Some(percent) = lendable.filter(|percent| !(0..=100).contains(percent)) {
        errors.invalid(format!("{path}.lendablePercent"), percent, "must be between 0 and 100");
    }
}

fn validate_limited(limited: &LimitedPriorityLevelConfiguration, errors: &mut Errors) {
    const QUEUING: &str = "spec.limited.limitResponse.queuing";
    let shares = limited.nominal_concurrency_shares;
    validate_shares("spec.limited", shares, limited.lendable_percent, errors);
    let borrowing = limited.borrowing_limit_percent.map(i64::from);
    errors.non_negative("spec.limited.borrowingLimitPercent", borrowing);
    let response = limited.limit_response.type_.as_str();
    errors.one_of("spec.limited.limitResponse.type", Some(response), &["Queue", "Reject"]);
    match (response, &limited.limit_response.queuing) {
        ("Queue", Some(queuing)) => validate_queuing(queuing, QUEUING, errors),
        ("Queue", None) => errors.required(QUEUING, "must be set when type is Queue"),
        (_, Some(_)) => errors.forbidden(QUEUING, "requires the type Queue"),
        (_, None) => {}
    }
}

fn validate_queuing(queuing: &QueuingConfiguration, path: &str, errors: &mut Errors) {
    let queues = queuing.queues.unwrap_or(DEFAULT_QUEUES);
    let hand = queuing.hand_size.unwrap_or(DEFAULT_HAND_SIZE);
    if let Some(length) = queuing.queue_length_limit.filter(|length| *length < 1) {
        errors.invalid(format!("{path}.queueLengthLimit"), length, "must be positive");
    }
    if !(1..=MAX_QUEUES).contains(&queues) {
        let text = format!("must be between 1 and {MAX_QUEUES}");
        errors.invalid(format!("{path}.queues"), queues, text);
    } else if !(1..=queues).contains(&hand) {
        let text = format!("must be between 1 and queues ({queues})");
        errors.invalid(format!("{path}.handSize"), hand, text);
    } else if f64::from(queues).log2() * f64::from(hand) > MAX_HAND_BITS {
        let text = format!("handSize times log2(queues) must be at most {MAX_HAND_BITS}");
        errors.invalid(format!("{path}.handSize"), hand, text);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::kinds_test::{ready, with, wrong};

    #[test]
    fn defaults_and_validation() {
        let level = json!({
            "apiVersion": "flowcontrol.apiserver.k8s.io/v1", "kind": "PriorityLevelConfiguration",
            "metadata": {"name": "a"},
            "spec": {"type": "Limited", "limited": {
                "limitResponse": {"type": "Queue", "queuing": {}},
            }},
        });
        let queuing = json!({"queues": 64, "handSize": 8, "queueLengthLimit": 50});
        let limited = json!({
            "nominalConcurrencyShares": 30, "lendablePercent": 0,
            "limitResponse": {"type": "Queue", "queuing": queuing},
        });
        assert_eq!(ready(level.clone())["spec"]["limited"], limited);
        assert_eq!(wrong(level.clone()), [""; 0]);
        for (pointer, value, path) in [
            ("/metadata/name", json!("exempt"), "spec.type"),
            ("/spec/exempt", json!({}), "spec.exempt"),
            ("/spec/limited/lendablePercent", json!(101), "lendablePercent"),
            ("/spec/limited/limitResponse/type", json!("Reject"), "queuing"),
            ("/spec/limited/limitResponse/queuing/queues", json!(4), "handSize"),
            ("/spec/limited/limitResponse/queuing/handSize", json!(11), "handSize"),
        ] {
            let errors = wrong(with(level.clone(), pointer, value));
            assert!(errors.len() == 1 && errors[0].contains(path), "{pointer}: {errors:?}");
        }
    }
}
