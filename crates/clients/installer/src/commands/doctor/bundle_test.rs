use std::io::Read as _;

use flate2::read::GzDecoder;
use quorate_client::MasterEntry;

use super::*;
use crate::machine::Installed;

const SECRET: &str = "marker-of-a-secret";

#[test]
fn the_archive_holds_no_secret_of_the_machine() {
    let dir = tempfile::tempdir().unwrap();
    let settings = format!(
        "ADDRESS=192.0.2.1\nQUORATE_ENCRYPTION_KEY_COMMAND=\"echo {SECRET}\"\n\
         MASTER_OPTIONS=\"--backup-url s3://{SECRET}\"\n"
    );
    let log = format!("started\nfailed to run echo {SECRET}\n");
    fs::create_dir(dir.path().join("pki")).unwrap();
    for (name, text) in [
        ("machine.env", settings.as_str()),
        ("log", log.as_str()),
        ("secrets.env", SECRET),
        ("pki/ca.key", SECRET),
        ("pki/encryption.key", SECRET),
    ] {
        fs::write(dir.path().join(name), text).unwrap();
    }
    let data_dir = dir.path().join("data");
    let masters = vec![MasterEntry { name: "m1".into(), data_dir, ..MasterEntry::default() }];
    let diagnosis = Diagnosis {
        installed: Installed::load(dir.path(), dir.path(), false).unwrap(),
        cluster: Some(ClusterFile { masters, folder: dir.path().into(), ..ClusterFile::default() }),
        report: Some(Report { warnings: vec![log], ..Report::default() }),
        findings: Vec::new(),
    };
    let mut bytes = Vec::new();
    Bundle::of(&diagnosis, "1.0.0").unwrap().archive(&mut bytes).unwrap();

    let (mut names, mut text) = (Vec::new(), String::new());
    let mut archive = tar::Archive::new(GzDecoder::new(bytes.as_slice()));
    for entry in archive.entries().unwrap() {
        let mut entry = entry.unwrap();
        names.push(entry.path().unwrap().strip_prefix(ROOT).unwrap().display().to_string());
        entry.read_to_string(&mut text).unwrap();
    }
    assert_eq!(names, ["machine.env", "version.txt", "doctor.json", "status.json", "logs/m1.log"]);
    assert!(text.contains("192.0.2.1") && text.contains("started"), "{text}");
    assert!(!text.contains(SECRET), "{text}");
}

#[test]
fn pods_and_events_lose_their_environment_annotations_and_messages() {
    let state = json!({"waiting": {"reason": "CrashLoopBackOff", "message": SECRET}});
    let pod = json!({
        "metadata": {"name": "web", "annotations": {"last-applied": SECRET}},
        "spec": {"containers": [{"args": [SECRET], "env": [{"name": "A", "value": SECRET}]}]},
        "status": {"message": SECRET, "containerStatuses": [{"name": "app", "state": state}]},
    });
    let summary = summarize(&pod, POD_FIELDS);
    assert_eq!(summary["metadata.name"], "web");
    assert_eq!(summary["status.containerStatuses.*.state.waiting.reason"][0], "CrashLoopBackOff");
    assert!(!summary.to_string().contains(SECRET), "{summary}");
    let event = json!({"reason": "Unhealthy", "message": SECRET});
    assert_eq!(summarize(&event, EVENT_FIELDS), json!({"reason": "Unhealthy"}));
}
