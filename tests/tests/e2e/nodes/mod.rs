//! Pods, volumes and failures on nodes.

mod csi;
mod devices;
mod drills;
mod eviction;
mod fencing;
mod images;
mod node_failures;
mod node_metrics;
mod node_resources;
mod pod_api;
mod pod_status;
mod pods;
mod volume_access;
mod volume_backups;
mod volumes;

use crate::suite::{self, own_machines};
use anyhow::Result;
use quorate_testkit::Options;
use quorate_testkit::host::HostLimits;

#[test]
fn csi() -> Result<()> {
    suite::run(Options { masters: 1, nodes: 2, ..Options::default() }, [csi::cases()])
}

#[test]
fn devices() -> Result<()> {
    suite::run(Options { nodes: 1, ..Options::default() }, [devices::cases()])
}

#[test]
fn drills() -> Result<()> {
    let environment = vec![("QUORATE_ALLOW_FAULTS".to_owned(), "master".to_owned())];
    suite::run(Options { environment, ..Options::default() }, [drills::cases()])
}

#[test]
fn eviction() -> Result<()> {
    let host_limits = Some(HostLimits { disk_bytes: 256 << 20, memory_bytes: 512 << 20 });
    suite::run(Options { masters: 1, nodes: 1, host_limits, ..own_machines() }, [eviction::cases()])
}

#[test]
fn node_failures() -> Result<()> {
    suite::run(Options::default(), [fencing::cases(), node_failures::cases()])
}

#[test]
fn node_metrics() -> Result<()> {
    suite::run(Options { nodes: 1, ..Options::default() }, [node_metrics::cases()])
}

#[test]
fn pods() -> Result<()> {
    suite::run(
        Options { masters: 1, nodes: 1, ..Options::default() },
        [pod_status::cases(), node_resources::cases(), pod_api::cases(), pods::cases()],
    )
}

#[test]
fn image_backups() -> Result<()> {
    suite::run(Options { masters: 1, nodes: 1, ..Options::default() }, [images::backup_cases()])
}

#[test]
fn volume_backups() -> Result<()> {
    suite::run(Options { masters: 1, nodes: 2, ..Options::default() }, [volume_backups::cases()])
}

#[test]
fn volumes() -> Result<()> {
    suite::run(
        Options { masters: 1, nodes: 2, ..Options::default() },
        [images::cases(), volumes::cases(), volume_access::cases()],
    )
}
