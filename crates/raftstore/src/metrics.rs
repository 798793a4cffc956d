//! Prometheus metrics of the Raft store.

use quorate_store::metrics::{Counter, Histogram, Scrape, WATCHERS};

/// Counters and histograms of one member.
#[derive(Debug, Default)]
pub(crate) struct Metrics {
    /// Proposals that failed, as far as this member knows.
    pub failed: Counter,
    pub leader_changes: Counter,
    /// Latency of writing and fsyncing one log batch.
    pub log_sync: Histogram,
    /// Latency of applying one batch of entries.
    pub apply: Histogram,
    pub log_entries: Counter,
    /// Total batches written to the log.
    pub log_groups: Counter,
    pub snapshot_build: Histogram,
    pub snapshot_install: Histogram,
    /// Duration of garbage collection after a compaction, including throttling sleeps.
    pub sweep: Histogram,
}

/// Values sampled at scrape time that are not part of the store's status.
pub(crate) struct Gauges {
    pub in_flight: usize,
    pub committed: u64,
    pub watchers: usize,
    pub leases: usize,
    pub suspicion_timeout: std::time::Duration,
}

impl Metrics {
    /// Writes the metrics that are not derived from the store's status. Uses etcd's names where the
    /// meaning is the same.
    pub(crate) fn write(&self, scrape: &mut Scrape, now: &Gauges) {
        scrape.gauge("etcd_server_proposals_pending", "Proposals in flight.", now.in_flight);
        let help = "Highest Raft log index known to be committed.";
        scrape.gauge("etcd_server_proposals_committed_total", help, now.committed);
        scrape.gauge(WATCHERS, "Number of active watchers.", now.watchers);
        scrape.gauge("quorate_leases", "Number of active leases.", now.leases);
        scrape.gauge(
            "quorate_leader_suspicion_timeout_seconds",
            "Silence after which this master suspects the leader; it grows after stalls.",
            now.suspicion_timeout.as_secs_f64(),
        );
        for (name, help, counter) in [
            ("etcd_server_proposals_failed_total", "Failed proposals.", &self.failed),
            (
                "etcd_server_leader_changes_seen_total",
                "Leader changes seen by this member.",
                &self.leader_changes,
            ),
            (
                "quorate_log_groups_total",
                "Batches written to the Raft log, one fsync each.",
                &self.log_groups,
            ),
            ("quorate_log_entries_total", "Entries written to the Raft log.", &self.log_entries),
        ] {
            scrape.metric(name, help, counter);
        }
        for (name, help, histogram) in [
            (
                "etcd_disk_wal_fsync_duration_seconds",
                "Latency of writing and fsyncing one batch of the Raft log.",
                &self.log_sync,
            ),
            (
                "etcd_disk_backend_commit_duration_seconds",
                "Latency of applying one batch of log entries.",
                &self.apply,
            ),
            (
                "etcd_debugging_snap_save_total_duration_seconds",
                "Time taken to build a snapshot.",
                &self.snapshot_build,
            ),
            (
                "quorate_snapshot_install_duration_seconds",
                "Time taken to install a received snapshot.",
                &self.snapshot_install,
            ),
            (
                "quorate_sweep_duration_seconds",
                "Time taken to garbage-collect compacted history.",
                &self.sweep,
            ),
        ] {
            scrape.metric(name, help, histogram);
        }
    }
}
