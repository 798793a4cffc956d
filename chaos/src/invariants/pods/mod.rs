//! Pod checkers: placement, Jobs, CronJobs, container stability and Service availability.

pub(super) mod batch;
pub(super) mod flows;
pub(super) mod placement;
pub(super) mod restarts;
pub(super) mod traffic;
