//! HPA replica calculator: computes the desired replica count for one metric. Does no I/O.
//!
//! As in Kubernetes, replicas scale with the ratio of the current average to the target, and pods
//! without metrics are assumed to have the usage that causes the smallest change.

use k8s_openapi::api::autoscaling::v2::{HPAScalingRules, HorizontalPodAutoscalerBehavior};
use quorate_objects::quantity;

/// Kubernetes' default.
const DEFAULT_TOLERANCE: f64 = 0.1;

/// The fractions by which a metric may be above and below its target without scaling.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tolerance {
    up: f64,
    down: f64,
}

impl Tolerance {
    pub(super) fn of(behavior: Option<&HorizontalPodAutoscalerBehavior>) -> Self {
        let of = |rules: Option<&HPAScalingRules>| {
            let set = rules.and_then(|rules| rules.tolerance.as_ref());
            set.map_or(DEFAULT_TOLERANCE, |set| to_f64(quantity::parsed(set).millis()) / 1000.0)
        };
        Self {
            up: of(behavior.and_then(|behavior| behavior.scale_up.as_ref())),
            down: of(behavior.and_then(|behavior| behavior.scale_down.as_ref())),
        }
    }

    fn covers(self, ratio: f64) -> bool {
        (-self.down..=self.up).contains(&(ratio - 1.0))
    }
}

/// The usage and request of one pod of the scale target.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sample {
    /// In millicores, bytes, or thousandths of a custom metric. `None` if no usage was reported.
    pub usage: Option<i64>,
    /// The pod's resource request, in the same unit as `usage`.
    pub request: i64,
    /// Whether the pod has finished starting, so that its usage says something about the load.
    pub ready: bool,
}

/// The target value per pod.
#[derive(Clone, Copy, Debug)]
pub(super) enum Target {
    /// In percent of the requests.
    Utilization(i32),
    /// An absolute value, in the unit of the samples.
    Average(i64),
}

/// The replica count that one metric proposes, with the metric's current value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Proposal {
    pub replicas: i32,
    /// Current average usage per pod.
    pub average: i64,
    /// Current usage in percent of the requests.
    pub utilization: Option<i32>,
}

/// A saturating sum, because users can make these numbers arbitrarily large.
pub(super) fn total(numbers: impl IntoIterator<Item = i64>) -> i64 {
    numbers.into_iter().fold(0, i64::saturating_add)
}

/// The ratio of total usage to the total that the target allows for these pods.
fn ratio(samples: &[(i64, i64)], target: Target) -> f64 {
    let usage = total(samples.iter().map(|(usage, _)| *usage));
    let allowed = match target {
        Target::Utilization(percent) => {
            let requests = total(samples.iter().map(|(_, request)| *request));
            to_f64(requests) * f64::from(percent) / 100.0
        }
        Target::Average(value) => to_f64(value) * to_f64(count(samples)),
    };
    to_f64(usage) / allowed.max(f64::MIN_POSITIVE)
}

fn count(samples: &[(i64, i64)]) -> i64 {
    i64::try_from(samples.len()).unwrap_or(i64::MAX)
}

fn to_f64(value: i64) -> f64 {
    value as f64
}

/// Rounds up and clamps to `0..=i32::MAX`.
fn ceil(value: f64) -> i32 {
    value.ceil().clamp(0.0, f64::from(i32::MAX)) as i32
}

/// Computes the desired replica count from per-pod samples.
///
/// # Errors
/// If no ready pod has metrics, or a pod has no request and the target is a utilization.
pub(super) fn propose(
    current: i32,
    samples: &[Sample],
    target: Target,
    tolerance: Tolerance,
) -> Result<Proposal, String> {
    let measured: Vec<(i64, i64)> = samples
        .iter()
        .filter(|sample| sample.ready)
        .filter_map(|sample| Some((sample.usage?, sample.request)))
        .collect();
    if measured.is_empty() {
        return Err("did not receive metrics for targeted pods (pods might be unready)".into());
    }
    if matches!(target, Target::Utilization(_)) && samples.iter().any(|one| one.request <= 0) {
        return Err("missing request in a container of the targeted pods".into());
    }
    let usage = total(measured.iter().map(|(usage, _)| *usage));
    let requests = total(measured.iter().map(|(_, request)| *request));
    let utilization = matches!(target, Target::Utilization(_))
        .then(|| i32::try_from(usage.saturating_mul(100) / requests.max(1)).unwrap_or(i32::MAX));
    let average = usage / count(&measured).max(1);
    let proposal = |replicas| Ok(Proposal { replicas, average, utilization });
    let first = ratio(&measured, target);
    let (mut unready, mut missing) = (Vec::new(), Vec::new());
    for sample in samples {
        match (sample.ready, sample.usage) {
            (true, Some(_)) => {}
            (true, None) => missing.push(sample.request),
            (false, _) => unready.push(sample.request),
        }
    }
    let young = !unready.is_empty() && first > 1.0;
    if !young && missing.is_empty() {
        let replicas =
            if tolerance.covers(first) { current } else { ceil(first * to_f64(count(&measured))) };
        return proposal(replicas);
    }
    let mut all = measured;
    if first < 1.0 {
        // Missing metrics must not cause a scale-down, so assume that those pods are fully used.
        all.extend(missing.iter().map(|request| match target {
            Target::Utilization(percent) => {
                (request.saturating_mul(i64::from(percent.max(100))) / 100, *request)
            }
            Target::Average(value) => (value, *request),
        }));
    } else if first > 1.0 {
        all.extend(missing.iter().map(|request| (0, *request)));
    }
    if young {
        all.extend(unready.iter().map(|request| (0, *request)));
    }
    let second = ratio(&all, target);
    let turned = (first < 1.0 && second > 1.0) || (first > 1.0 && second < 1.0);
    if tolerance.covers(second) || turned {
        return proposal(current);
    }
    let replicas = ceil(second * to_f64(count(&all)));
    let against = (second < 1.0 && replicas > current) || (second > 1.0 && replicas < current);
    proposal(if against { current } else { replicas })
}

/// The replica count that would bring a workload-wide metric from `total`, measured with `pods`
/// pods, to `goal`.
pub(super) fn propose_total(
    current: i32,
    total: i64,
    goal: i64,
    pods: i64,
    tolerance: Tolerance,
) -> i32 {
    let goal = to_f64(goal.max(1));
    if tolerance.covers(to_f64(total) / goal) {
        return current;
    }
    ceil(to_f64(total) * to_f64(pods) / goal)
}
