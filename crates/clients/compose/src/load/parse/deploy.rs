//! The `deploy` section, and the keys of a service that say the same.

use super::fields::{Fields, bytes, count, duration, located, unique};
use super::{devices, unsupported};
use crate::load::Result;
use crate::load::syntax::units;
use crate::load::tree::Tree;
use crate::model::{
    Constraint, Deploy, EndpointMode, Located, Mode, Placement, Resources, RestartCondition,
    RestartPolicy, Rollback, UpdateConfig, UpdateOrder,
};

/// Reads `deploy`, `scale`, `cpus`, `mem_limit` and `mem_reservation` from a service.
pub fn parse(service: &Fields<'_>) -> Deploy {
    let mut deploy = service.section("deploy", section).unwrap_or_default();
    let Deploy { replicas, limits, reservations, .. } = &mut deploy;
    fold(service, "scale", |tree| count(tree).map(Some), "replicas", replicas);
    fold(service, "cpus", cpus, "resources.limits.cpus", &mut limits.millicpus);
    fold(service, "mem_limit", memory, "resources.limits.memory", &mut limits.memory);
    let reserved = &mut reservations.memory;
    fold(service, "mem_reservation", memory, "resources.reservations.memory", reserved);
    deploy
}

/// Sets `slot`, which holds the value of `deploy.{twin}`, from the service's own `key`.
fn fold<T: PartialEq>(
    service: &Fields<'_>,
    key: &'static str,
    parse: impl FnOnce(&Tree) -> Result<Option<T>>,
    twin: &str,
    slot: &mut Option<T>,
) {
    service.get(key, |tree| {
        let Some(value) = parse(tree)? else { return Ok(()) };
        if slot.as_ref().is_some_and(|other| *other != value) {
            return Err(tree.error(format!("differs from `deploy.{twin}`"), "remove one of them"));
        }
        *slot = Some(value);
        Ok(())
    });
}

fn section(fields: &Fields<'_>) -> Deploy {
    let modes = [
        ("replicated", Mode::Replicated),
        ("global", Mode::Global),
        ("replicated-job", Mode::ReplicatedJob),
        ("global-job", Mode::GlobalJob),
    ];
    let endpoint_modes = [("vip", EndpointMode::VirtualIp), ("dnsrr", EndpointMode::DnsRoundRobin)];
    let amounts = fields.section("resources", |fields| {
        let limits = fields.section("limits", |fields| {
            fields.unsupported(unsupported::LIMITS);
            resources(fields)
        });
        let reserved = fields.section("reservations", |fields| {
            fields.unsupported(unsupported::RESERVATIONS);
            (resources(fields), devices::reservations(fields))
        });
        (limits.unwrap_or_default(), reserved.unwrap_or_default())
    });
    let (limits, (reservations, devices)) = amounts.unwrap_or_default();
    let update = fields.section("update_config", |fields| (update_config(fields), failure(fields)));
    let (update_config, (rollback, pauses)) = update.unwrap_or_default();
    fields.unsupported(unsupported::DEPLOY);
    Deploy {
        mode: fields.choice("mode", &modes).unwrap_or_default(),
        replicas: fields.get("replicas", count),
        labels: fields.dictionary("labels"),
        limits,
        reservations,
        devices,
        placement: fields.section("placement", placement).unwrap_or_default(),
        update_config,
        rollback,
        pauses,
        restart_policy: fields.section("restart_policy", restart_policy),
        endpoint_mode: fields.choice("endpoint_mode", &endpoint_modes).unwrap_or_default(),
    }
}

fn resources(fields: &Fields<'_>) -> Resources {
    Resources {
        millicpus: fields.get("cpus", cpus).flatten(),
        memory: fields.get("memory", memory).flatten(),
    }
}

fn cpus(tree: &Tree) -> Result<Option<u64>> {
    let invalid = || tree.invalid("number of cores", "write a number, as in `0.5` or `2`");
    Ok(Some(units::millicpus(tree.canonical()?).ok_or_else(invalid)?).filter(|cpus| *cpus > 0))
}

fn memory(tree: &Tree) -> Result<Option<u64>> {
    if tree.canonical()? == "-1" {
        return Ok(None);
    }
    Ok(Some(bytes(tree)?).filter(|size| *size > 0))
}

fn placement(fields: &Fields<'_>) -> Placement {
    let constraints = fields.list("constraints", constraint);
    let spread = fields
        .list("preferences", |tree| fields.nested(tree, |item| item.require("spread", located)));
    Placement {
        constraints: unique(constraints, |Located { value, .. }| {
            (value.attribute.clone(), value.equal, value.value.clone())
        }),
        spread: unique(spread, |attribute| attribute.value.clone()),
        max_replicas_per_node: fields.get("max_replicas_per_node", count).filter(|max| *max > 0),
    }
}

fn constraint(tree: &Tree) -> Result<Located<Constraint>> {
    let text = tree.text()?;
    let split = |(operator, equal): (&str, bool)| {
        let (attribute, value) = text.split_once(operator)?;
        Some(Constraint { attribute: attribute.trim().into(), equal, value: value.trim().into() })
    };
    match [("==", true), ("!=", false), ("=", true)].into_iter().find_map(split) {
        Some(value) if !value.attribute.is_empty() && !value.value.is_empty() => {
            Ok(Located { value, location: tree.at.clone() })
        }
        _ => Err(tree.invalid("constraint", "write `node.labels.NAME == VALUE`, or use `!=`")),
    }
}

fn update_config(fields: &Fields<'_>) -> UpdateConfig {
    let orders = [("stop-first", UpdateOrder::StopFirst), ("start-first", UpdateOrder::StartFirst)];
    UpdateConfig {
        parallelism: fields.get("parallelism", count),
        delay: fields.get("delay", duration),
        order: fields.choice("order", &orders),
    }
}

/// Reads the keys of `update_config` that are about failure: the rollback, and whether it is `pause`.
fn failure(fields: &Fields<'_>) -> (Option<Rollback>, bool) {
    let action = fields.child("failure_action").and_then(|tree| tree.text().ok());
    if action != Some("rollback") {
        fields.unsupported(unsupported::UPDATE_CONFIG);
        return (None, action == Some("pause"));
    }
    fields.unsupported(unsupported::ROLLBACK);
    (Some(Rollback { monitor: fields.get("monitor", duration) }), false)
}

fn restart_policy(fields: &Fields<'_>) -> RestartPolicy {
    let conditions = [
        ("none", RestartCondition::None),
        ("on-failure", RestartCondition::OnFailure),
        ("any", RestartCondition::Any),
    ];
    fields.unsupported(unsupported::RESTART_POLICY);
    RestartPolicy {
        condition: fields.choice("condition", &conditions).unwrap_or_default(),
        max_attempts: fields.get("max_attempts", count).filter(|attempts| *attempts > 0),
    }
}
