use quorate_client::MasterEntry;

use super::*;
use crate::commands::cluster::status::masters::MasterResponse;
use crate::commands::cluster::status::report::tests::evaluated;

const URL: &str = "--backup-url=s3://b/p";

fn report(options: &[&str], last_uploaded_backup: Option<i64>, data_dir: &str) -> Report {
    let status = StatusResponse {
        name: "m1".into(),
        role: "leader".into(),
        leader_work_running: true,
        cluster_version: 4,
        newest_cluster_version: 4,
        options: options.iter().map(|option| (*option).to_owned()).collect(),
        last_backup: 100,
        backup_interval_seconds: 60,
        last_uploaded_backup,
        ..StatusResponse::default()
    };
    let entry = MasterEntry { name: "m1".into(), data_dir: data_dir.into(), ..Default::default() };
    evaluated(vec![MasterResponse::new(entry, Ok(status))], &[], &[], &[])
}

#[test]
fn local_backups_are_a_warning_only() {
    let local = report(&[], None, "");
    assert_eq!(local.health, "healthy");
    assert!(local.warnings.concat().contains("no backup is kept off the cluster's machines"));
    assert_eq!(
        cluster_line(&local, 130),
        "verified 30s ago; none is kept off the cluster's machines"
    );
    assert_eq!(report(&[], None, "/c/m1").warnings, [""; 0]);
    assert!(
        cluster_line(&Report::default(), 0).starts_with("none yet (scheduled backups are off)")
    );
}

#[test]
fn uploads_show_their_age() {
    let uploaded = report(&[URL], Some(90), "");
    assert_eq!(uploaded.warnings, [""; 0]);
    assert_eq!(cluster_line(&uploaded, 130), "verified 30s ago; the newest in s3://b/p is 40s old");
    for unknown in [None, Some(0)] {
        let line = cluster_line(&report(&[URL], unknown, ""), 130);
        assert!(line.ends_with("no master reports an upload to s3://b/p"), "{line}");
    }
}

#[test]
fn volumes_show_their_age() {
    assert_eq!(volume_line(&Summary::default(), 0), None);
    let summary = Summary {
        total: 3,
        backed_up: 2,
        oldest_backup: Some(100),
        unprotected_count: 1,
        ..Summary::default()
    };
    let expected =
        "2 of 3 PVCs backed up, the least recent 30s ago; 1 with neither a replica nor a backup";
    assert_eq!(volume_line(&summary, 130).as_deref(), Some(expected));
}
