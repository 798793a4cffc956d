use std::collections::BTreeMap;

use futures::{StreamExt as _, stream};
use serde_json::json;

use super::index::{Id, Indexed};
use super::retention::{MAX_AGE_SECONDS, MIN_CHARGE, take_excess};
use super::tail::MAX_LOG_BYTES;
use super::*;

const CREATED: i64 = 1000;

fn sample(id: &str) -> Entry {
    Entry {
        log: v1::ArchivedLog { id: id.into(), pod: "db-0".into(), ..Default::default() },
        namespace: "shop".into(),
        workload: "StatefulSet/db".into(),
        labels: BTreeMap::from([("app".to_owned(), "db".to_owned())]),
        pod_created: CREATED,
        archived: now(),
    }
}

fn pieces(texts: &[&str]) -> Pieces<'static> {
    let all: Vec<_> = texts.iter().map(|text| Ok(Bytes::from((*text).to_owned()))).collect();
    stream::iter(all).boxed()
}

fn shop() -> v1::ArchivedLogsRequest {
    v1::ArchivedLogsRequest { namespace: "shop".into(), ..Default::default() }
}

async fn read(archive: &Arc<LogArchive>, id: &str) -> v1::ArchivedLog {
    let request = Some(v1::ArchivedLogsRequest { id: id.into(), ..shop() });
    let query = v1::LogArchiveQuery { request, namespace_created: CREATED };
    let answer = archive.answer(&query).await.unwrap();
    v1::ArchivedLogsResponse::decode(answer).unwrap().logs.remove(0)
}

/// Unlike `add`, this has no timeout that a busy machine could exceed.
fn put(archive: &LogArchive, mut entry: Entry, content: &str) {
    entry.log.size = content.len() as u64;
    archive.write(entry, content.as_bytes()).unwrap();
}

#[tokio::test]
async fn pods_of_one_name_stay_apart_across_a_restart_that_tears_a_file() {
    let temp = tempfile::tempdir().unwrap();
    let archive = LogArchive::open(temp.path(), Arc::default());
    for id in ["first", "second", "torn"] {
        put(&archive, sample(id), id);
    }
    let torn = archive.directory.join("torn");
    let whole = fs::read(&torn).unwrap();
    fs::write(&torn, &whole[..whole.len() - 1]).unwrap();
    assert_eq!(archive.find(&shop(), CREATED).unwrap().len(), 2);
    let archive = LogArchive::open(temp.path(), Arc::default());
    assert_eq!(archive.find(&shop(), CREATED).unwrap().len(), 2);
    assert_eq!(read(&archive, "first").await.content, "first");
    assert_eq!(read(&archive, "second").await.content, "second");
    assert!(!torn.exists());
    remove_all(temp.path()).unwrap();
    assert!(!archive.directory.exists());
}

#[test]
fn a_query_sees_only_its_own_namespace_and_selection() {
    let temp = tempfile::tempdir().unwrap();
    let archive = LogArchive::open(temp.path(), Arc::default());
    put(&archive, sample("a"), "secret");
    let finds = |change: fn(&mut v1::ArchivedLogsRequest)| {
        let mut wanted = v1::ArchivedLogsRequest { id: "a".into(), ..shop() };
        change(&mut wanted);
        !archive.find(&wanted, CREATED).unwrap().is_empty()
    };
    assert!(finds(|it| it.pod = "db-0".into()));
    assert!(finds(|it| it.owner = "StatefulSet/db".into()));
    assert!(finds(|it| it.label_selector = "app in (db,web)".into()));
    assert!(!finds(|it| it.owner = "Deployment/db".into()));
    assert!(!finds(|it| it.label_selector = "app=web".into()));
    assert!(!finds(|it| it.namespace = "other".into()));
    assert!(!finds(|it| it.namespace.clear()));
    assert!(!finds(|it| it.pod = "db-1".into()));
    assert!(!finds(|it| it.since_millis = 1));
    assert!(archive.find(&shop(), CREATED + 1).unwrap().is_empty(), "a recreated namespace");
}

// Paused time does not advance during blocking work, so writes cannot time out.
#[tokio::test(start_paused = true)]
async fn a_hung_runtime_leaves_a_reason_and_a_retry_completes_the_log() {
    let temp = tempfile::tempdir().unwrap();
    let archive = LogArchive::open(temp.path(), Arc::default());
    archive.add(sample("a"), stream::pending().boxed()).await;
    assert!(read(&archive, "a").await.error.contains("in time"));
    archive.add(sample("a"), pieces(&["all\n"])).await;
    archive.add(sample("a"), pieces(&[])).await;
    let log = read(&archive, "a").await;
    assert!(log.content == "all\n" && log.error.is_empty(), "{log:?}");

    archive.add(sample("b"), pieces(&["some\n"]).chain(stream::pending()).boxed()).await;
    let log = read(&archive, "b").await;
    assert!(log.content == "some\n" && !log.error.is_empty(), "{log:?}");
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_gets_no_file_and_readers_get_the_reason() {
    let temp = tempfile::tempdir().unwrap();
    let disk = Reservations::new(vec![(temp.path().to_owned(), Footprint::of_bytes(u64::MAX))]);
    let archive = LogArchive::open(temp.path(), Arc::new(disk));
    archive.add(sample("a"), pieces(&["lost\n"])).await;
    assert!(read(&archive, "a").await.error.contains("not enough disk space"));
    assert!(!archive.directory.join("a").exists());
}

#[tokio::test(start_paused = true)]
async fn a_long_log_keeps_its_end_in_whole_lines() {
    let (line, deadline) = ("x".repeat(999) + "\n", Instant::now() + READ_TIMEOUT);
    let mut texts = vec![line.as_str(); 3000];
    texts.extend(["2026-01-01T00:00:01Z spl", "2026-01-01T00:00:01Z it\n"]);
    let mut log = v1::ArchivedLog::default();
    let content = tail::read(pieces(&texts), deadline, &mut log).await;
    assert!(log.truncated && content.len() <= MAX_LOG_BYTES);
    assert!(content.starts_with(line.as_bytes()) && content.ends_with(b"01Z split\n"));

    let endless = "x".repeat(3 * MAX_LOG_BYTES) + "\n";
    let content = tail::read(pieces(&[endless.as_str()]), deadline, &mut log).await;
    assert_eq!(content.len(), MAX_LOG_BYTES);
}

#[test]
fn the_noisiest_workload_of_the_noisiest_namespace_pays_first() {
    let mut index = Index::default();
    let oldest_first = ["quiet/a", "loud/db", "loud/web", "loud/web", "loud/web"];
    for (archived, name) in (0_i64..).zip(oldest_first) {
        let (id, (namespace, workload)) = (archived.to_string(), name.split_once('/').unwrap());
        let (namespace, workload) = (namespace.to_owned(), workload.to_owned());
        let entry = Entry { namespace, workload, archived, ..sample(&id) };
        index.insert(&entry);
    }
    assert!(take_excess(&mut index, 5 * MIN_CHARGE, 0).is_empty());
    assert_eq!(take_excess(&mut index, 3 * MIN_CHARGE, 5), ["3", "2"]);
    assert_eq!(take_excess(&mut index, 2 * MIN_CHARGE, 5), ["1"]);
    assert_eq!(take_excess(&mut index, MAX_BYTES, MAX_AGE_SECONDS + 1), ["0"]);
}

#[test]
fn the_index_is_small_and_keeps_every_id_exactly() {
    let size = size_of::<Indexed>();
    assert!(size <= 104, "{size}");
    let docker = "0a".repeat(32);
    assert!(matches!(Id::new(&docker), Id::Hex(_)));
    for id in [docker, "0A".repeat(32), "0a".repeat(33), "€".repeat(22), String::new()] {
        assert_eq!(Id::new(&id).text(), id);
    }
}

#[test]
fn disk_pressure_deletes_files() {
    let temp = tempfile::tempdir().unwrap();
    let archive = LogArchive::open(temp.path(), Arc::default());
    let kept = MAX_BYTES_UNDER_PRESSURE / MIN_CHARGE;
    for id in 0..kept + 5 {
        put(&archive, sample(&id.to_string()), "x");
    }
    archive.shrink();
    assert_eq!(fs::read_dir(&archive.directory).unwrap().count() as u64, kept);
}

#[test]
fn workloads_follow_from_the_names_of_owners() {
    for (kind, name, workload) in [
        ("ReplicaSet", "my-web-abc", "Deployment/my-web"),
        ("ReplicaSet", "my-web", "ReplicaSet/my-web"),
        ("Job", "report-29000000", "CronJob/report"),
        ("Job", "report-2", "Job/report-2"),
    ] {
        let owner = json!({
            "apiVersion": "v1", "kind": kind, "name": name, "uid": "u", "controller": true,
        });
        let metadata = json!({"labels": {"pod-template-hash": "abc"}, "ownerReferences": [owner]});
        let pod: Pod = serde_json::from_value(json!({"metadata": metadata})).unwrap();
        assert_eq!(entry::owners(&pod).unwrap().1, workload);
    }
}
