use quorate_objects::kinds;
use serde_json::json;

use super::*;

fn service(name: &str, revision: u64, port: u16) -> Arc<Object> {
    let value = json!({"apiVersion": "v1", "kind": "Service", "spec": {"ports": [{"port": port}]},
        "metadata": {"name": name, "namespace": "d", "uid": name}});
    Arc::new(Object::from_value(&kinds::SERVICE, value, revision).unwrap())
}

/// A log with the Services a, b and c, all of revision 1.
fn loaded(port: u16) -> ServiceLog {
    let mut log = ServiceLog::default();
    log.load(["a", "b", "c"].map(|name| service(name, 1, port)).iter().collect(), 1);
    log
}

fn everything(log: &ServiceLog) -> Vec<Arc<v1::Object>> {
    log.advance(&mut Known::Nothing).unwrap().set
}

fn cursor_of(objects: &[Arc<v1::Object>]) -> Known {
    let mut cursor = Cursor::default();
    objects.iter().rev().for_each(|object| cursor.insert(&object.json));
    Known::Cursor(cursor.encode())
}

fn sent(log: &ServiceLog, known: &mut Known) -> String {
    let Some(update) = log.advance(known) else { return "full".to_owned() };
    let set = update.set.iter().map(|object| format!("{}{}", object.name, object.revision));
    let removed = update.removed.iter().map(|key| format!("-{}", key.name));
    set.chain(removed).collect::<Vec<_>>().join(" ")
}

#[test]
fn nodes_share_one_encoding() {
    let log = loaded(80);
    assert!(Arc::ptr_eq(&everything(&log)[0], &everything(&log)[0]));
}

#[test]
fn cursor_resumes_on_another_master() {
    let mut known = cursor_of(&everything(&loaded(80)));
    let mut log = loaded(80);
    log.note(&service("a", 2, 81), false, 2);
    log.note(&service("b", 3, 80), true, 3);
    log.note(&service("a", 4, 82), false, 4);
    assert_eq!(sent(&log, &mut known), "a4 -b");
    assert_eq!(sent(&log, &mut known), "");
    assert_eq!(sent(&log, &mut cursor_of(&everything(&log))), "");
}

#[test]
fn unknown_cursor_needs_full_sync() {
    let log = loaded(80);
    // After a restore, the same uids and revisions can have other content.
    assert_eq!(sent(&log, &mut cursor_of(&everything(&loaded(81)))), "full");
    assert_eq!(sent(&log, &mut cursor_of(&everything(&log)[1..])), "full", "one was lost");
    assert_eq!(sent(&log, &mut Known::Cursor(Bytes::from_static(b"short"))), "full");
}

#[test]
fn slow_node_falls_off_the_log() {
    let mut log = loaded(80);
    let changed = service("a", 2, 81);
    for _ in 0..MAX_CHANGES {
        log.note(&changed, false, 2);
    }
    assert_eq!(log.changes.len(), MAX_CHANGES);
    assert_eq!(sent(&log, &mut Known::Position(3)), "a2");
    assert_eq!(sent(&log, &mut Known::Position(2)), "full");
}

#[test]
fn late_events_do_not_undo_a_load() {
    let mut log = loaded(80);
    log.load(vec![&service("a", 5, 81), &service("c", 1, 80)], 5);
    log.note(&service("b", 2, 81), false, 2);
    log.note(&service("a", 4, 80), true, 4);
    assert_eq!(sent(&log, &mut Known::Position(3)), "a5 -b");
}

#[test]
fn removals_name_only_what_the_agent_has() {
    let mut log = loaded(80);
    log.note(&service("brief", 2, 80), false, 2);
    log.note(&service("brief", 3, 80), true, 3);
    log.note(&service("a", 4, 80), true, 4);
    let removed = log.advance(&mut Known::Position(3)).unwrap().removed;
    assert_eq!(removed.into_iter().map(|key| key.uid).collect::<Vec<_>>(), ["a"]);
}
