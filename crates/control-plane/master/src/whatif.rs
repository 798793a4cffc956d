//! Adapter for the `Scheduler.WhatIf` RPC: runs forecasts within limits, and converts them to protobuf
//! messages.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_api::WhatIf;
use quorate_controllers::{Finding, ForecastOptions, Forecaster, Voter};
use quorate_proto::v1;
use quorate_registry::{Registry, RegistryError};
use quorate_store::SharedStore;
use tokio::sync::Mutex;

use crate::explain::number;

/// No further machine is examined after this time.
const TIME_LIMIT: Duration = Duration::from_secs(5);
/// A verdict is reused for this many times what it took, so that `status` and dashboards together take
/// at most a twentieth of a core.
const REUSE_FACTOR: u32 = 20;
/// Limit on the findings of a response, shared among its machines.
const MAX_FINDINGS: usize = 3_000;
const MAX_NAMES: usize = 100;
const MACHINES_IN_VERDICT: usize = 5;

/// How the API asks for a forecast. One runs at a time.
pub fn what_if(registry: Registry, store: SharedStore, options: ForecastOptions) -> WhatIf {
    let last_verdict = Arc::new(Mutex::new(None::<(Instant, v1::WhatIfResponse)>));
    Arc::new(move |request, health| {
        let (registry, store, options) = (registry.clone(), store.clone(), options.clone());
        let last_verdict = Arc::clone(&last_verdict);
        Box::pin(async move {
            let mut last = last_verdict.lock_owned().await;
            let is_reusable = request.verdict_only && named(&request).is_none();
            if let Some((until, verdict)) = last.as_ref().filter(|_| is_reusable)
                && Instant::now() < *until
            {
                return Ok(verdict.clone());
            }
            // The task outlives a caller that gives up, so that the next one finds the verdict.
            let task = tokio::spawn(async move {
                let begun = Instant::now();
                let cluster = Forecaster::load(&registry, options, voters(&store), health).await?;
                let work = quorate_host::spawn_blocking(move || respond(&cluster, &request, begun));
                let response = work.await.map_err(internal)??;
                if is_reusable {
                    *last = Some((begun + begun.elapsed() * REUSE_FACTOR, response.clone()));
                }
                Ok(response)
            });
            task.await.map_err(internal)?
        })
    })
}

fn internal(error: impl std::fmt::Display) -> RegistryError {
    RegistryError::Internal(format!("the forecast failed: {error}"))
}

pub(crate) fn voters(store: &SharedStore) -> Vec<Voter> {
    let status = store.status();
    let voters = status.members.into_iter().filter(|it| !it.member.learner || it.member.standby);
    voters.map(|it| Voter { name: it.member.name, url: it.member.client_url }).collect()
}

/// What the request names, in words.
fn named(request: &v1::WhatIfRequest) -> Option<String> {
    let zones = request.zones.iter().map(|zone| format!("zone {zone}"));
    let all: Vec<String> = zones.chain(request.machines.iter().cloned()).collect();
    (!all.is_empty()).then(|| all.join(" and "))
}

/// The sets of machines to lose: the named ones together, or else each one alone.
fn losses(
    cluster: &Forecaster,
    request: &v1::WhatIfRequest,
) -> Result<Vec<BTreeSet<String>>, RegistryError> {
    if named(request).is_none() {
        return Ok(cluster.machines().into_iter().map(|name| BTreeSet::from([name])).collect());
    }
    for (field, names) in [("machines", &request.machines), ("zones", &request.zones)] {
        if names.len() > MAX_NAMES {
            return Err(RegistryError::BadRequest(format!("{field}: name at most {MAX_NAMES}")));
        }
    }
    let find = |name: &String| {
        cluster.machine(name).map(str::to_owned).ok_or_else(|| {
            RegistryError::BadRequest(format!(
                "no node or voting master is named {name:?}; `quorate status` lists them"
            ))
        })
    };
    let mut lost = request.machines.iter().map(find).collect::<Result<BTreeSet<_>, _>>()?;
    let zones = cluster.zones();
    for zone in &request.zones {
        let Some(machines) = zones.get(zone.as_str()) else {
            let known: Vec<&str> = zones.keys().copied().take(MAX_NAMES).collect();
            let remedy = match known.as_slice() {
                [] => "the cluster has no zones (docs/reference/zones.md)".to_owned(),
                known => format!("use one of {}", known.join(", ")),
            };
            return Err(RegistryError::BadRequest(format!(
                "no machine is in zone {zone:?}; {remedy}"
            )));
        };
        lost.extend(machines.iter().cloned());
    }
    Ok(vec![lost])
}

fn respond(
    cluster: &Forecaster,
    request: &v1::WhatIfRequest,
    begun: Instant,
) -> Result<v1::WhatIfResponse, RegistryError> {
    let all = losses(cluster, request)?;
    let forecast = cluster.prepare(all.first().map_or(1, BTreeSet::len));
    let listed = if request.verdict_only { 0 } else { (MAX_FINDINGS / all.len().max(1)).max(1) };
    let mut losses = Vec::new();
    for machines in &all {
        let findings = forecast.of(machines);
        losses.push(v1::MachineLoss {
            machines: machines.iter().cloned().collect(),
            critical: findings.iter().any(|finding| finding.critical),
            zones: request.zones.clone(),
            omitted: number(findings.len().saturating_sub(listed)),
            findings: findings.into_iter().take(listed).map(message).collect(),
        });
        if begun.elapsed() > TIME_LIMIT {
            break;
        }
    }
    let unexamined = all.len() - losses.len();
    Ok(v1::WhatIfResponse {
        verdict: verdict(&losses, unexamined, named(request).as_deref()),
        critical: losses.iter().any(|loss| loss.critical),
        unexamined: number(unexamined),
        losses: if request.verdict_only { Vec::new() } else { losses },
    })
}

fn verdict(losses: &[v1::MachineLoss], unexamined: usize, named: Option<&str>) -> String {
    let critical = losses.iter().filter(|loss| loss.critical);
    let title =
        |loss: &v1::MachineLoss| named.map_or_else(|| loss.machines.join(" and "), str::to_owned);
    let mut names: Vec<String> = critical.map(title).collect();
    if names.len() > MACHINES_IN_VERDICT {
        let more = names.split_off(MACHINES_IN_VERDICT - 1).len();
        names.push(format!("one of {more} others"));
    }
    let text = match (names.split_last(), named) {
        (Some((only, [])), _) => format!("losing {only} causes an outage or loses data"),
        (Some((last, rest)), _) => {
            format!("losing {} or {last} causes an outage or loses data", rest.join(", "))
        }
        (None, Some(what)) => format!("losing {what} stops nothing"),
        (None, _) if unexamined > 0 => "no outage was found".to_owned(),
        (None, _) => "any one machine can be lost without an outage".to_owned(),
    };
    match unexamined {
        0 => text,
        count => format!("{text} ({count} machines were not examined in time)"),
    }
}

fn message(finding: Finding) -> v1::LossFinding {
    v1::LossFinding {
        kind: finding.kind.name().to_owned(),
        critical: finding.critical,
        object: finding.object,
        message: finding.message,
        remedy: finding.remedy,
        recovery_seconds: finding.recovery_seconds,
        replicas_lost: number(finding.replicas_lost),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_verdict_names_few_machines_and_admits_gaps() {
        let losses = |critical: &[bool]| {
            let loss = |(n, critical): (usize, &bool)| v1::MachineLoss {
                machines: vec![format!("m{n}")],
                critical: *critical,
                ..v1::MachineLoss::default()
            };
            critical.iter().enumerate().map(loss).collect::<Vec<_>>()
        };
        let each = |critical: &[bool], unexamined| verdict(&losses(critical), unexamined, None);
        assert_eq!(each(&[false; 3], 0), "any one machine can be lost without an outage");
        assert!(each(&[true, false, true], 0).starts_with("losing m0 or m2 causes"));
        assert!(each(&[true; 9], 0).starts_with("losing m0, m1, m2, m3 or one of 5 others causes"));
        assert_eq!(each(&[false], 7), "no outage was found (7 machines were not examined in time)");
        assert_eq!(verdict(&losses(&[false]), 0, Some("m0")), "losing m0 stops nothing");
        let zone = named(&v1::WhatIfRequest { zones: vec!["a".into()], ..Default::default() });
        assert!(verdict(&losses(&[true]), 0, zone.as_deref()).starts_with("losing zone a causes"));
    }
}
