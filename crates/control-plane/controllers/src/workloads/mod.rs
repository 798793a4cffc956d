//! Workload controllers (Deployment, ReplicaSet, ReplicationController, StatefulSet, DaemonSet, Job
//! and CronJob) and the helpers that they share.

pub(crate) mod cron_job;
pub(crate) mod daemon_set;
pub(crate) mod deployment;
pub(crate) mod job;
pub(crate) mod pod_control;
pub(crate) mod replica_set;
pub(crate) mod replicated;
pub(crate) mod revisions;
mod slots;
pub(crate) mod stateful_set;
#[cfg(test)]
mod succession_test;
pub(crate) mod template;

#[cfg(test)]
#[path = "workloads_test.rs"]
mod tests;
