use std::sync::Arc;

use quorate_objects::volume_backup::SCHEDULE;
use quorate_objects::{acme, pushed_image, storage, time};
use quorate_proto::v1;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::*;
use crate::model::TlsSecret;

const NOW: i64 = 100_000_000;
const DAY: i64 = 86_400;

pub(super) fn ago(seconds: i64) -> String {
    time::format(Timestamp::from_second(NOW - seconds).unwrap())
}

pub(super) fn meta(name: &str, age: i64) -> Value {
    json!({"namespace": "shop", "name": name, "uid": name, "creationTimestamp": ago(age)})
}

pub(super) fn listed<T: DeserializeOwned>(all: impl IntoIterator<Item = Value>) -> Listed<T> {
    Seen::Known(all.into_iter().map(|it| Arc::new(serde_json::from_value(it).unwrap())).collect())
}

/// The nodes `up` and `down`, and no pods.
pub(super) fn cluster() -> Observations {
    let nodes = [("up", "True"), ("down", "Unknown")].map(|(name, ready)| {
        let status = json!({"conditions": [{"type": "Ready", "status": ready}]});
        json!({"metadata": {"name": name}, "status": status})
    });
    Observations {
        now: Timestamp::from_second(NOW).unwrap(),
        nodes: listed(nodes),
        pods: listed([]),
        namespaces: listed([]),
        volume_backups: listed([]),
        ..Observations::default()
    }
}

/// Each finding about an object as `CODE NAME [MACHINE]`.
pub(super) fn brief(observed: &Observations) -> String {
    let all = findings(observed).into_iter().filter(|it| it.subject != Subject::cluster());
    let all = all.map(|it| format!("{} {} {}", it.code, it.subject.name, it.machine));
    all.map(|line| line.trim_end().to_owned()).collect::<Vec<_>>().join(", ")
}

#[test]
fn everything_unread_is_one_finding() {
    let found = findings(&Observations { operations: Seen::Unsupported, ..cluster() });
    assert!(found.len() == 1 && found[0].is(&codes::APPLICATIONS_NOT_OBSERVED), "{found:?}");
    assert!(found[0].cause.contains("Jobs") && !found[0].cause.contains("operations"));
}

#[test]
fn certificates_are_judged_by_their_secret_or_else_their_report() {
    let judged = |reports: Value, tls_secrets| {
        let mut metadata = meta("site", DAY);
        metadata["annotations"][acme::STATUS_ANNOTATION] = json!(reports.to_string());
        let ingress = json!({"metadata": metadata, "spec": {"tls": [{"secretName": "tls"}]}});
        brief(&Observations { ingresses: listed([ingress]), tls_secrets, ..cluster() })
    };
    let ending = |days: i64| {
        let validity = Some((NOW + (days - 90) * DAY, NOW + days * DAY));
        Seen::Known(vec![TlsSecret { namespace: "shop".into(), name: "tls".into(), validity }])
    };
    assert_eq!(judged(json!([]), ending(29)), "");
    assert_eq!(judged(json!([]), ending(5)), "SiteCertificateExpiring site");
    assert_eq!(judged(json!([]), ending(-1)), "SiteCertificateExpired site");
    assert_eq!(judged(json!([]), Seen::Known(Vec::new())), "SiteCertificateFailing site");
    assert_eq!(judged(json!([]), Seen::Unsupported), "");
    let failed = json!([{"secret": "tls", "state": "Failed", "notAfter": ago(5)}]);
    let both = "SiteCertificateFailing site, SiteCertificateExpired site";
    assert_eq!(judged(failed, Seen::Unsupported), both);
}

#[test]
fn a_load_balancer_without_an_address_is_reported() {
    let after = |age: i64, status: &str, reason: &str| {
        let ready = json!({
            "type": "quorate.dev/LoadBalancerReady", "status": status, "reason": reason,
            "message": "", "lastTransitionTime": ago(age),
        });
        let service = json!({"metadata": meta("web", DAY), "status": {"conditions": [ready]}});
        brief(&Observations { services: listed([service]), ..cluster() })
    };
    assert_eq!(after(999, "False", "PoolExhausted"), "LoadBalancerNotReady web");
    assert_eq!(after(5, "False", "PoolExhausted"), "");
    assert_eq!(after(999, "False", "NoNodes"), "");
    assert_eq!(after(999, "True", "FloatingAddress"), "");
}

#[test]
fn a_claim_that_gets_no_volume_is_reported() {
    let after = |age: i64, class: &str, annotation: &str| {
        let mut claim = json!({"metadata": meta("db", age), "spec": {"storageClassName": class}});
        claim["metadata"]["annotations"][annotation] = json!("d.example");
        let storage_classes =
            listed([json!({"metadata": {"name": "fast"}, "provisioner": "d.example"})]);
        brief(&Observations { claims: listed([claim]), storage_classes, ..cluster() })
    };
    let asked = storage::STORAGE_PROVISIONER[0];
    assert_eq!([after(5, "fast", asked), after(999, "fast", "other")], ["", ""]);
    assert_eq!([after(999, "fast", asked), after(999, "fsat", "other")], ["VolumePending db"; 2]);
}

#[test]
fn a_failed_backup_counts_with_or_without_a_schedule() {
    let judged = |annotations: Value| {
        let mut claim = json!({"metadata": meta("db", 5), "spec": {"volumeName": "pv"}});
        claim["metadata"]["annotations"] = annotations;
        let status = json!({"uid": "db", "error": "full"});
        let volume_backups = listed([json!({"metadata": meta("db", 5), "status": status})]);
        let volumes = listed([json!({"metadata": {"name": "pv"}})]);
        brief(&Observations { claims: listed([claim]), volumes, volume_backups, ..cluster() })
    };
    assert_eq!(judged(json!({SCHEDULE: "@daily"})), "VolumeBackupFailing db");
    assert_eq!(judged(json!({})), "VolumeBackupFailing db");
    assert_eq!(judged(json!({SCHEDULE: "off"})), "");
}

#[test]
fn only_stuck_attachments_are_reported() {
    let after = |age: i64, status: Value, on: &str| {
        let spec =
            json!({"attacher": "d", "nodeName": on, "source": {"persistentVolumeName": "v"}});
        let one = json!({"metadata": meta("a", age), "spec": spec, "status": status});
        brief(&Observations { attachments: listed([one]), ..cluster() })
    };
    assert_eq!(after(999, json!({"attached": true}), "up"), "");
    assert_eq!(after(5, json!({"attached": false}), "up"), "");
    assert_eq!(after(999, json!({"attached": false}), "up"), "VolumeAttachmentStuck a");
    let failed = json!({"attached": false, "attachError": {"message": "no slot"}});
    assert_eq!(after(5, failed, "up"), "VolumeAttachmentStuck a");
    assert_eq!(after(5, json!({"attached": true}), "down"), "VolumeAttachmentStuck a down");
}

#[test]
fn images_need_copies_and_a_backup() {
    let judged = |ready: usize, problem: &str| {
        let image = v1::Image {
            name: "a:1".into(),
            nodes: vec!["up".into(); ready],
            unavailable_nodes: vec!["down".into(); 2 - ready],
            backup_problem: problem.into(),
            ..Default::default()
        };
        let images = Seen::Known(v1::ListImagesResponse { images: vec![image], wanted_copies: 2 });
        brief(&Observations { images, ..cluster() })
    };
    assert_eq!(judged(2, ""), "");
    assert_eq!(judged(1, ""), "ImageSingleCopy a:1 down");
    assert_eq!(judged(0, ""), "ImageUnavailable a:1 down");
    assert_eq!(judged(2, pushed_image::NO_DESTINATION), "ImageNotBackedUp a:1");
    assert_eq!(judged(2, "access denied"), "ImageBackupFailing a:1");
}

#[test]
fn a_failure_that_a_command_has_shown_is_not_repeated() {
    let operations = listed([
        json!({"metadata": {"name": "a"}, "status": {"phase": "Failed"}}),
        json!({"metadata": {"name": "b", "generateName": "b"}, "status": {"phase": "Failed"}}),
        json!({"metadata": {"name": "c"}, "status": {"phase": "Running", "stepError": "full"}}),
        json!({"metadata": {"name": "d"}, "status": {"phase": "Running"}}),
        json!({"metadata": {"name": "e", "generateName": "e"}, "status": {"phase": "Failed", "machines": ["m1"]}}),
    ]);
    let found = brief(&Observations { operations, ..cluster() });
    assert_eq!(found, "OperationFailed a, OperationStuck c, OperationFailed e");
}

#[test]
fn a_later_reboot_of_the_rest_ends_the_failure() {
    for (left, machines, dry_run, age, wanted) in [
        (json!(["m1", "m2", "m3"]), json!(["m2", "m3"]), false, 5, ""),
        (json!(["m1", "m2", "m3"]), json!(["m2"]), false, 5, "OperationFailed a"),
        (json!(["m1"]), json!(["m1"]), false, 5, ""),
        (json!(["m1"]), json!(["m2"]), false, 5, "OperationFailed a"),
        (json!(["m1"]), json!(["m1"]), true, 5, "OperationFailed a"),
        (json!(["m1"]), json!(["m1"]), false, 99, "OperationFailed a"),
    ] {
        let failed = json!({"phase": "Failed", "machines": left, "completionTime": ago(50)});
        let spec = json!({"type": "Reboot", "machines": machines, "dryRun": dry_run});
        let status = json!({"phase": "Succeeded", "startTime": ago(age)});
        let operations = listed([
            json!({"metadata": {"name": "a"}, "status": failed}),
            json!({"metadata": {"name": "b"}, "spec": spec, "status": status}),
        ]);
        assert_eq!(brief(&Observations { operations, ..cluster() }), wanted, "{left} {spec} {age}");
    }
}

#[test]
fn only_the_last_finished_run_of_a_cron_job_counts() {
    let judged = |runs: [(i64, &str); 2]| {
        let jobs = listed(runs.map(|(age, outcome)| {
            let mut metadata = meta(&format!("run-{age}"), age);
            metadata["ownerReferences"] =
                json!([{"kind": "CronJob", "name": "c", "controller": true}]);
            let status = json!({"conditions": [{"type": outcome, "status": "True"}]});
            json!({"metadata": metadata, "status": status})
        }));
        brief(&Observations { jobs, ..cluster() })
    };
    assert_eq!(judged([(5, "Complete"), (9, "Failed")]), "");
    assert_eq!(judged([(5, "Failed"), (9, "Failed")]), "JobFailed c");
    assert_eq!(judged([(5, "Other"), (9, "Failed")]), "JobFailed c");
}

#[test]
fn a_partly_undone_deploy_counts_until_a_later_one_succeeds() {
    let deploy = |project: &str, age: i64, phase: &str| {
        json!({"metadata": {"name": project, "generateName": "deploy-"},
            "spec": {"type": "Deploy", "project": project},
            "status": {"phase": phase, "partlyUndone": phase == "Failed",
                "startTime": ago(age + 5), "completionTime": ago(age)}})
    };
    let operations = listed([
        deploy("a", 30, "Succeeded"),
        deploy("a", 20, "Failed"),
        deploy("b", 20, "Failed"),
        deploy("b", 10, "Succeeded"),
    ]);
    assert_eq!(brief(&Observations { operations, ..cluster() }), "DeployIncomplete a");
}

#[test]
fn a_held_service_is_a_finding_before_its_deploy_has_ended() {
    let operations = listed([json!({"metadata": meta("deploy", 9),
        "spec": {"type": "Deploy", "project": "site"},
        "status": {"phase": "Running", "partlyUndone": true, "held": ["db"], "previous": "3"}})]);
    let text = findings(&Observations { operations, ..cluster() })[0].sentence();
    assert!(text.contains("with the new version of db; "), "{text}");
    assert!(text.contains("`quorate compose -p site -n shop rollback 3`"), "{text}");
}

#[test]
fn an_image_without_a_backup_has_one_remedy() {
    for problem in ["", pushed_image::NO_DESTINATION, pushed_image::LOCAL_BACKUP] {
        let image =
            v1::Image { in_use: true, backup_problem: problem.into(), ..Default::default() };
        let response = v1::ListImagesResponse { images: vec![image], wanted_copies: 2 };
        let text = images::backup_findings(&response)[0].sentence();
        assert_eq!(text.matches("volume configure").count(), 1, "{text}");
    }
}
