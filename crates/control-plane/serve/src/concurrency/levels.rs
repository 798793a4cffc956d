//! Priority levels: divides a master's seats among the built-in levels and stored
//! PriorityLevelConfigurations.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::flowcontrol::v1::PriorityLevelConfiguration;
use quorate_objects::flow_control::{BUILT_IN_LEVELS, BuiltInLevel, EXEMPT};

use crate::limits::MAX_IN_FLIGHT;

/// Queue limits of a built-in level. Queuing a flood of requests is cheaper than rejecting its
/// retries.
const BUILT_IN_QUEUES: QueueLimits = QueueLimits { flow: 2048, level: 16 * 1024 };

#[derive(Clone, Debug)]
pub(super) struct Level {
    pub name: Arc<str>,
    /// A built-in level uses its name as its UID.
    pub uid: String,
    /// `None` for the exempt level.
    pub limits: Option<Limits>,
}

/// A priority level's seat and queue limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Limits {
    /// The level's share of the seats.
    pub nominal: usize,
    /// Seats that the level never lends.
    pub reserved: usize,
    /// Maximum seats that the level may hold, including borrowed ones.
    pub max: usize,
    /// Size of the pool of seats lent by all levels. Any seat beyond `reserved` comes from this
    /// pool.
    pub lendable: usize,
    pub queues: QueueLimits,
}

/// Maximum queued requests per flow and per level; zero for a level that rejects instead of
/// queuing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct QueueLimits {
    pub flow: usize,
    pub level: usize,
}

/// A priority level's configuration, before seats are computed.
struct Settings {
    uid: String,
    shares: usize,
    lendable_percent: usize,
    borrowing_percent: Option<usize>,
    queues: QueueLimits,
}

impl Settings {
    fn built_in(level: &BuiltInLevel) -> Self {
        Self {
            uid: level.name.to_owned(),
            shares: count(Some(level.shares)),
            lendable_percent: count(Some(level.lendable_percent)),
            borrowing_percent: None,
            queues: BUILT_IN_QUEUES,
        }
    }

    fn stored(level: &PriorityLevelConfiguration) -> Self {
        let (limited, exempt) = (level.spec.limited.as_ref(), level.spec.exempt.as_ref());
        let (shares, lendable) = limited
            .map(|it| (it.nominal_concurrency_shares, it.lendable_percent))
            .or(exempt.map(|it| (it.nominal_concurrency_shares, it.lendable_percent)))
            .unwrap_or_default();
        // Instead of shuffle sharding, each flow gets its own queue, with the capacity of the
        // `handSize` queues it would have in Kubernetes.
        let queues = limited.and_then(|it| it.limit_response.queuing.as_ref()).map(|queuing| {
            let length = count(queuing.queue_length_limit);
            QueueLimits {
                flow: count(queuing.hand_size).saturating_mul(length),
                level: count(queuing.queues).saturating_mul(length),
            }
        });
        Self {
            uid: level.metadata.uid.clone().unwrap_or_default(),
            shares: count(shares),
            lendable_percent: count(lendable).min(100),
            borrowing_percent: limited
                .and_then(|it| it.borrowing_limit_percent)
                .map(Some)
                .map(count),
            queues: queues.unwrap_or_default(),
        }
    }
}

fn count(value: Option<i32>) -> usize {
    value.and_then(|value| usize::try_from(value).ok()).unwrap_or(0)
}

fn percent(seats: usize, percent: usize) -> usize {
    seats.saturating_mul(percent).saturating_add(50) / 100
}

/// All levels by name. A stored level overrides the built-in level of the same name.
pub(super) fn resolve(stored: &[Arc<PriorityLevelConfiguration>]) -> BTreeMap<&str, Level> {
    let built_in = BUILT_IN_LEVELS.map(|level| (level.name, Settings::built_in(&level)));
    let mut all = BTreeMap::from(built_in);
    for level in stored {
        all.insert(level.metadata.name.as_deref().unwrap_or_default(), Settings::stored(level));
    }
    let shares = all.values().map(|level| level.shares).sum::<usize>().max(1);
    let nominal = |level: &Settings| MAX_IN_FLIGHT.saturating_mul(level.shares).div_ceil(shares);
    let lent = |level: &Settings| percent(nominal(level), level.lendable_percent);
    let lendable = all.values().map(lent).sum();
    let level = |name: &str, settings: &Settings| {
        let nominal = nominal(settings);
        let reserved = nominal - lent(settings);
        let borrowed = settings.borrowing_percent.map_or(lendable, |it| percent(nominal, it));
        let max = (nominal + borrowed).min(reserved + lendable);
        let limits = Limits { nominal, reserved, max, lendable, queues: settings.queues };
        let limits = (name != EXEMPT).then_some(limits);
        Level { name: name.into(), uid: settings.uid.clone(), limits }
    };
    all.iter().map(|(name, settings)| (*name, level(name, settings))).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn seats_are_proportional_to_shares() {
        let stored = json!({
            "metadata": {"name": "batch"},
            "spec": {"type": "Limited", "limited": {
                "nominalConcurrencyShares": 11, "lendablePercent": 25, "borrowingLimitPercent": 50,
                "limitResponse": {
                    "type": "Queue",
                    "queuing": {"queues": 8, "handSize": 2, "queueLengthLimit": 10},
                },
            }},
        });
        let stored = [Arc::new(serde_json::from_value(stored).unwrap())];
        let levels = resolve(&stored);
        let batch = levels["batch"].limits.unwrap();
        assert_eq!((batch.nominal, batch.reserved, batch.max), (44, 33, 66), "11 of 256 shares");
        assert_eq!(batch.queues, QueueLimits { flow: 20, level: 80 });
        let reserved: usize = levels.values().flat_map(|it| it.limits).map(|it| it.reserved).sum();
        assert_eq!(reserved + batch.lendable, MAX_IN_FLIGHT);
        assert!(levels[EXEMPT].limits.is_none());
    }
}
