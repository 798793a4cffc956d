//! HPA scaling behaviour (`spec.behavior`): applies stabilization windows and scaling policies to a
//! proposed replica count. Does no I/O.

use k8s_openapi::api::autoscaling::v2::{
    HPAScalingPolicy, HPAScalingRules, HorizontalPodAutoscalerSpec,
};
use quorate_objects::MAX_REPLICAS;

/// Kubernetes' default scale-down stabilization window, in seconds.
const DEFAULT_SCALE_DOWN_WINDOW: i32 = 300;
/// The longest stabilization window or policy period allowed.
const MAX_HISTORY_SECONDS: i64 = 3600;

/// An HPA's recent proposals and scale changes. A new leader starts with an empty history, and uses
/// the current replica count as the first proposal.
#[derive(Clone, Debug, Default)]
pub(super) struct ScalingHistory {
    /// Unix time in seconds and replica count of each proposal.
    proposals: Vec<(i64, i32)>,
    /// Unix time in seconds and replica delta of each scale change.
    changes: Vec<(i64, i32)>,
}

/// The replica count after limits, and why it differs from the proposal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LimitedScale {
    pub replicas: i32,
    /// Reason and message, when the proposal was limited.
    pub why: Option<(&'static str, String)>,
    /// Whether a stabilization window, and nothing else, limited the proposal.
    pub stabilized: bool,
}

fn default_rules(policies: &[(&str, i32)]) -> HPAScalingRules {
    let policy = |(type_, value): &(&str, i32)| HPAScalingPolicy {
        type_: (*type_).to_owned(),
        value: *value,
        period_seconds: 15,
    };
    HPAScalingRules {
        policies: Some(policies.iter().map(policy).collect()),
        ..HPAScalingRules::default()
    }
}

fn rules(spec: &HorizontalPodAutoscalerSpec) -> (HPAScalingRules, HPAScalingRules) {
    let behavior = spec.behavior.clone().unwrap_or_default();
    let up = behavior.scale_up.unwrap_or_else(|| default_rules(&[("Pods", 4), ("Percent", 100)]));
    let down = behavior.scale_down.unwrap_or_else(|| default_rules(&[("Percent", 100)]));
    (up, down)
}

impl ScalingHistory {
    /// Records a change of the replica count.
    pub fn changed(&mut self, now: i64, by: i32) {
        self.changes.push((now, by));
        self.changes.retain(|(at, _)| now - at <= MAX_HISTORY_SECONDS);
    }

    /// Records a proposal, then applies the stabilization windows, policies and replica bounds to
    /// it.
    pub fn limit(
        &mut self,
        spec: &HorizontalPodAutoscalerSpec,
        current: i32,
        proposed: i32,
        now: i64,
    ) -> LimitedScale {
        if self.proposals.is_empty() {
            self.proposals.push((now, current));
        }
        self.proposals.push((now, proposed));
        self.proposals.retain(|(at, _)| now - at <= MAX_HISTORY_SECONDS);
        let (up, down) = rules(spec);
        let stable = self.stabilised(&up, &down, current, now);
        let mut why = None;
        if stable != proposed {
            let (reason, what) = if stable > proposed {
                ("ScaleDownStabilized", "recent recommendations were higher than current one")
            } else {
                ("ScaleUpStabilized", "recent recommendations were lower than current one")
            };
            why = Some((reason, format!("{what}, applying the one of the stabilization window")));
        }
        let bounded = if stable > current {
            stable.min(self.highest(&up, current, now))
        } else if stable < current {
            stable.max(self.lowest(&down, current, now))
        } else {
            stable
        };
        if bounded != stable {
            let text = "the desired replica count is changing faster than the policies allow";
            let reason = if stable > current { "ScaleUpLimit" } else { "ScaleDownLimit" };
            why = Some((reason, text.to_owned()));
        }
        // Some operators write the largest integer to mean "no maximum".
        let (min, max) = (spec.min_replicas.unwrap_or(1), spec.max_replicas.min(MAX_REPLICAS));
        let replicas = bounded.clamp(min.min(max), max);
        if replicas < bounded {
            let text = "the desired replica count is more than the maximum replica count";
            why = Some(("TooManyReplicas", text.to_owned()));
        } else if replicas > bounded {
            let text = "the desired replica count is less than the minimum replica count";
            why = Some(("TooFewReplicas", text.to_owned()));
        }
        let stabilized = stable != proposed && bounded == stable && replicas == bounded;
        LimitedScale { replicas, why, stabilized }
    }

    /// Scales up only to the lowest proposal in the scale-up window, and down only to the highest
    /// proposal in the scale-down window.
    fn stabilised(
        &self,
        up: &HPAScalingRules,
        down: &HPAScalingRules,
        current: i32,
        now: i64,
    ) -> i32 {
        let since = |rules: &HPAScalingRules, default: i32| {
            now - i64::from(rules.stabilization_window_seconds.unwrap_or(default))
        };
        let last = self.proposals.last().map_or(current, |(_, proposed)| *proposed);
        let within = |start: i64| {
            self.proposals.iter().filter(move |(at, _)| *at > start).map(|(_, proposed)| *proposed)
        };
        let low = within(since(up, 0)).fold(last, i32::min);
        let high = within(since(down, DEFAULT_SCALE_DOWN_WINDOW)).fold(last, i32::max);
        current.max(low).min(high)
    }

    /// The replica count `period` seconds ago.
    fn at_start(&self, current: i32, period: i32, now: i64) -> i32 {
        let start = now - i64::from(period);
        let within = self.changes.iter().filter(|(at, _)| *at > start).map(|(_, by)| *by);
        within.fold(current, i32::saturating_sub)
    }

    fn highest(&self, rules: &HPAScalingRules, current: i32, now: i64) -> i32 {
        let bound = |policy: &HPAScalingPolicy| {
            let start = self.at_start(current, policy.period_seconds, now);
            if policy.type_ == "Pods" {
                return start.saturating_add(policy.value);
            }
            let more = i64::from(start) * i64::from(policy.value);
            let most = i64::from(start) + (more + 99) / 100;
            i32::try_from(most.max(0)).unwrap_or(i32::MAX)
        };
        let bounds = rules.policies.iter().flatten().map(bound);
        let chosen = match rules.select_policy.as_deref() {
            Some("Disabled") => Some(current),
            Some("Min") => bounds.min(),
            _ => bounds.max(),
        };
        chosen.unwrap_or(i32::MAX).max(current)
    }

    fn lowest(&self, rules: &HPAScalingRules, current: i32, now: i64) -> i32 {
        let bound = |policy: &HPAScalingPolicy| {
            let start = self.at_start(current, policy.period_seconds, now);
            if policy.type_ == "Pods" {
                return start.saturating_sub(policy.value);
            }
            // Round up, or 10% of five replicas would never remove a pod.
            let less = (i64::from(start) * i64::from(policy.value) + 99) / 100;
            i32::try_from(i64::from(start) - less).unwrap_or_default()
        };
        let bounds = rules.policies.iter().flatten().map(bound);
        let chosen = match rules.select_policy.as_deref() {
            Some("Disabled") => Some(current),
            Some("Min") => bounds.max(),
            _ => bounds.min(),
        };
        chosen.unwrap_or_default().clamp(0, current)
    }
}
