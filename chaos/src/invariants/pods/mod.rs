//! Pod checkers: placement, Jobs, CronJobs, container stability and Service availability.

pub(super) mod cron;
pub(super) mod flows;
pub(super) mod identity;
pub(super) mod jobs;
pub(super) mod one_node;
pub(super) mod orphans;
pub(super) mod overcommit;
pub(super) mod restarts;
pub(super) mod traffic;
