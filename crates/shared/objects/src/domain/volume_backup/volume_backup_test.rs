use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Namespace, PersistentVolumeClaim, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};

use super::*;
use crate::domain::volume_access::hold_of;

const PASSWORD: (&str, &str) = ("password", "0123456789abcdef");

fn at(text: &str) -> Timestamp {
    format!("2026-{text}:00Z").parse().unwrap()
}

fn claim(annotations: &Value) -> PersistentVolumeClaim {
    let metadata = json!({"name": "data", "uid": "u1", "annotations": annotations,
        "creationTimestamp": "2026-01-01T00:00:00Z"});
    serde_json::from_value(json!({"metadata": metadata, "spec": {"volumeName": "pv"}})).unwrap()
}

fn destination(data: &[(&str, &str)]) -> Result<Destination, String> {
    let entry =
        |(key, value): &(&str, &str)| ((*key).to_owned(), ByteString(value.as_bytes().to_vec()));
    Destination::of(&Secret { data: Some(data.iter().map(entry).collect()), ..Secret::default() })
}

fn backup(time: &str, series: &str) -> Backup {
    Backup {
        id: time.to_owned(),
        time: Time(at(time)),
        series: series.to_owned(),
        bytes: None,
        lineage: None,
        changed: None,
    }
}

#[test]
fn repositories_have_their_own_passwords() {
    let destination = destination(&[("url", "/backups/"), PASSWORD]).unwrap();
    let repository = destination.repository("shop", "data").unwrap();
    assert_eq!(repository.location(), "/backups/shop/data");
    assert_eq!(
        repository.password,
        "7dd676fe633003e02af0f7d03124f7691efcc6051504086aff87aef5577062db"
    );
    for name in ["../bank/data", "..", "a/b", ""] {
        assert!(destination.repository("shop", name).is_err(), "{name}");
    }
}

#[test]
fn invalid_destinations_are_refused() {
    let s3 = |url, more: &[(&'static str, &'static str)]| {
        let keys = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "key")];
        destination(&[&[("url", url), PASSWORD][..], &keys[..], more].concat())
    };
    for url in ["", "/", "backups", "/a/../b", "sftp:host:/a", "s3://", "s3://b/../c", "s3://b/a?x"]
    {
        assert!(s3(url, &[]).is_err(), "{url}");
    }
    assert!(destination(&[("url", "s3://b/p"), PASSWORD]).is_err());
    assert!(destination(&[("url", "/backups"), ("password", "short")]).is_err());
    assert!(s3("s3://b/p", &[("AWS_ENDPOINT_URL", "https://user:key@s3.test")]).is_err());
    let plain = ("AWS_ENDPOINT_URL", "http://s3.test:9000/");
    assert!(s3("s3://b/p", &[plain]).is_err());
    let allowed = s3("s3://b/p", &[plain, ("AWS_ALLOW_HTTP", "true")]).unwrap();
    let repository = allowed.repository("shop", "data").unwrap();
    assert_eq!(repository.location(), "s3:http://s3.test:9000/b/p/shop/data");
    assert!(repository.directory().is_none());
}

#[test]
fn claims_override_their_namespace() {
    let namespace = json!({"metadata": {"annotations": {SCHEDULE: "@daily", KEEP: "last=1"}}});
    let namespace: Namespace = serde_json::from_value(namespace).unwrap();
    let schedule = |annotations: Value| {
        Policy::of(&claim(&annotations), Some(&namespace)).map(|found| found.map(|one| one.text))
    };
    assert_eq!(schedule(json!({})), Ok(Some("@daily".into())));
    assert_eq!(schedule(json!({SCHEDULE: "@every 6h"})), Ok(Some("@every 6h".into())));
    assert_eq!(schedule(json!({SCHEDULE: OFF})), Ok(None));
    for text in ["", "daily", "@every 5s", "0 0 31 2 *"] {
        assert!(schedule(json!({SCHEDULE: text})).is_err(), "{text}");
    }
    for text in ["", "last=0", "last=-1", "last=1,last=2", "often=1", "daily=1001"] {
        assert!(schedule(json!({KEEP: text})).is_err(), "{text}");
    }
}

#[test]
fn retention_keeps_the_newest_of_each_period() {
    let times = ["03-10T12:00", "03-10T06:00", "03-10T00:00", "03-08T12:00", "03-08T00:00"];
    let mut all = times.map(|time| backup(time, "a")).to_vec();
    all.extend([backup("02-20T00:00", "a"), backup("02-10T00:00", "a")]);
    let expired = Keep::parse("last=2,daily=2,monthly=2").unwrap().expired(&all, &all[0]);
    assert_eq!(expired, ["03-10T00:00", "03-08T00:00", "02-10T00:00"]);
}

#[test]
fn retention_spares_other_volumes_and_the_future() {
    let all =
        [("12-01T00:00", "a"), ("03-03T00:00", "a"), ("03-02T00:00", "a"), ("03-01T00:00", "b")];
    let all = all.map(|(time, series)| backup(time, series));
    assert_eq!(Keep::parse("last=1").unwrap().expired(&all, &all[1]), ["03-02T00:00"]);
}

#[test]
fn missed_backups_are_made_up_once() {
    let policy = Policy::of(&claim(&json!({SCHEDULE: "@daily"})), None).unwrap().unwrap();
    let wait = |last: &str| {
        let record = Record {
            last_success: Some(Time(at(last))),
            backups: vec![backup(last, "a")],
            ..Record::default()
        };
        record.until_due(&policy, at("03-10T23:00"))
    };
    assert_eq!(wait("03-01T00:00"), Duration::ZERO);
    assert_eq!(wait("03-10T22:00"), Duration::from_secs(3600));
    assert_eq!(wait("12-01T00:00"), Duration::ZERO, "dated by a wrong clock");
}

#[test]
fn backoff_is_bounded() {
    let last_failure = Some(Time(at("03-10T00:00")));
    let record = Record { failures: u32::MAX, last_failure, ..Record::default() };
    assert_eq!(record.until_retry("", at("03-10T00:59")), Duration::from_secs(60));
    assert_eq!(record.until_retry("new settings", at("03-10T00:01")), Duration::ZERO);
    assert_eq!(record.until_retry("", at("01-01T00:00")), Duration::ZERO);
}

#[test]
fn problems_follow_the_record() {
    let claim = claim(&json!({SCHEDULE: "@daily"}));
    let judged =
        |record: &Record, time: &str| problem(&claim, record.clone(), None, None, at(time));
    let mut record = Record { last_success: Some(Time(at("03-10T00:00"))), ..Record::default() };
    assert_eq!(judged(&record, "03-11T05:00"), None);
    assert_eq!(judged(&record, "03-11T07:00"), Some(Problem::Overdue));
    record.error = Some("full".into());
    assert_eq!(judged(&record, "03-11T07:00"), Some(Problem::Failed("full".into())));
}

#[test]
fn a_copy_of_a_claim_has_no_record() {
    let mut claim = claim(&json!({}));
    Record { failures: 1, ..Record::copy_in(&claim) }.store(&mut claim);
    assert_eq!(Record::copy_in(&claim).failures, 1);
    claim.metadata.uid = Some("a copy".into());
    assert_eq!(Record::copy_in(&claim).failures, 0);
}

#[test]
fn a_recovery_holds_its_claim() {
    let mut claim = claim(&json!({}));
    request_restore(&mut claim.metadata, &Restore { recovery: true, ..Restore::default() });
    let found = problem(&claim, Record::default(), None, None, at("03-11T07:00"));
    assert_eq!((hold_of(&claim), found), (Some(RESTORE_OPERATION), Some(Problem::Restoring)));
    clear_restore(&mut claim.metadata);
    assert_eq!((hold_of(&claim), Restore::of(&claim)), (None, Ok(None)));
}

#[test]
fn an_unreadable_record_is_a_problem() {
    let claim = claim(&json!({STATUS: "{"}));
    let record = Record::copy_in(&claim);
    assert!(record.may_have_backups());
    let found = problem(&claim, record, None, None, at("03-10T00:00")).unwrap();
    assert!(found.to_string().contains("cannot be read"));
}

fn in_line(time: &str, id: &str, chosen: bool) -> Backup {
    Backup { lineage: Some(Lineage { id: id.into(), chosen }), ..backup(time, time) }
}

#[test]
fn nothing_is_the_default_across_a_break() {
    let (old, moved) = (in_line("03-01T00:00", "a", false), in_line("03-02T00:00", "a", false));
    let (fresh, restored) = (in_line("03-03T00:00", "b", false), in_line("03-04T00:00", "c", true));
    let all = [restored, fresh, moved, old];
    assert_eq!(default_backup(&all[2..], None), Ok(&all[2]));
    let refusal = default_backup(&all[1..], None).unwrap_err().to_string();
    assert!(refusal.contains("choose --backup 03-02T00:00"), "{refusal}");
    assert_eq!(default_backup(&all, None), Ok(&all[0]));
    let undone = Known { newest: all[0].clone(), own: Some(all[2].clone()) };
    assert!(matches!(default_backup(&all, Some(&undone)), Err(NoDefault::Break { .. })));
}

#[test]
fn backups_of_the_last_release_are_related_by_their_series() {
    let new = in_line("03-02T00:00", "a", false);
    assert!(default_backup(&[new.clone(), backup("03-01T00:00", &new.series)], None).is_ok());
    assert!(default_backup(&[backup("03-03T00:00", &new.series), new.clone()], None).is_ok());
    assert!(default_backup(&[new, backup("03-01T00:00", "other")], None).is_err());
}

#[test]
fn a_backup_that_disappears_is_noticed_and_one_that_expires_is_not() {
    let [old, last, next] =
        ["03-01T00:00", "03-02T00:00", "03-03T00:00"].map(|time| backup(time, "a"));
    let mut record = Record::default();
    record.note_listing(vec![last.clone(), old.clone()], Some("r1".into()));
    record.note_listing(vec![old.clone()], Some("r1".into()));
    let choice = default_backup(&record.backups, record.known(None).as_ref());
    assert!(matches!(choice, Err(NoDefault::Missing { .. })), "{choice:?}");
    record.note_listing(vec![last, old], Some("r1".into()));
    record.note_listing(vec![next.clone()], Some("r1".into()));
    assert_eq!(record.vanished, None);
    record.note_listing(vec![backup("03-04T00:00", "a")], Some("r2".into()));
    assert_eq!(record.vanished, Some(next));
}

#[test]
fn an_undone_restore_is_no_break() {
    let base = in_line("03-01T00:00", "a", false);
    let branch = Lineage::restored(&base.id, 1);
    let all = [in_line("03-03T00:00", "a", false), in_line("03-02T00:00", &branch.id, true), base];
    let same_volume = [
        Backup { series: all[2].series.clone(), ..all[0].clone() },
        all[1].clone(),
        all[2].clone(),
    ];
    assert!(Keep::parse("last=1").unwrap().expired(&same_volume, &same_volume[0]).is_empty());
    assert_eq!(branch.ancestry(&all), [branch.id.as_str(), "a"]);
    assert_eq!(default_backup(&all, None), Ok(&all[0]));
}
