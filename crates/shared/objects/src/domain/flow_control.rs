//! API priority and fairness: the priority levels that exist without being stored.

/// The level whose requests never wait, and the FlowSchema that sends `system:masters` there.
pub const EXEMPT: &str = "exempt";
/// The level and the FlowSchema of requests that match nothing else.
pub const CATCH_ALL: &str = "catch-all";

/// A priority level that applies unless a PriorityLevelConfiguration has its name.
#[derive(Clone, Copy, Debug)]
pub struct BuiltInLevel {
    /// Its name.
    pub name: &'static str,
    /// `nominalConcurrencyShares`
    pub shares: i32,
    /// `lendablePercent`
    pub lendable_percent: i32,
}

/// Names and shares are those of Kubernetes, so that FlowSchemas written for it work.
pub const BUILT_IN_LEVELS: [BuiltInLevel; 8] = [
    level(EXEMPT, 0, 0),
    level("node-high", 40, 25),
    level("system", 30, 33),
    level("leader-election", 10, 0),
    level("workload-high", 40, 50),
    level("workload-low", 100, 90),
    level("global-default", 20, 50),
    level(CATCH_ALL, 5, 0),
];

const fn level(name: &'static str, shares: i32, lendable_percent: i32) -> BuiltInLevel {
    BuiltInLevel { name, shares, lendable_percent }
}
