use super::*;

fn member(name: &str, port: u16) -> v1::Member {
    v1::Member {
        name: name.into(),
        client_url: format!("https://127.0.0.1:{port}"),
        peer_url: format!("https://127.0.0.1:{}", port + 100),
        ..v1::Member::default()
    }
}

fn names(dir: &Path) -> Vec<String> {
    let masters = ClusterFile::load(dir).unwrap().masters;
    masters.into_iter().map(|master| master.name).collect()
}

/// What somebody wrote by hand stays as short as it was.
#[test]
fn the_masters_of_a_file_follow_those_of_the_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let own = json!({"masters": [{"name": "m1", "url": "https://m1:7001"}], "note": "ours"});
    fs::write(dir.path().join(FILE), own.to_string()).unwrap();
    change(dir.path(), |file| add_master(file, &member("m2", 7002))).unwrap();
    // An answer that was lost is asked for again.
    change(dir.path(), |file| add_master(file, &member("m2", 7002))).unwrap();
    assert_eq!(names(dir.path()), ["m1", "m2"]);
    for name in ["m1", "none"] {
        change(dir.path(), |file| remove_master(file, name)).unwrap();
    }
    assert_eq!(names(dir.path()), ["m2"]);
    let file: Value = serde_json::from_slice(&fs::read(dir.path().join(FILE)).unwrap()).unwrap();
    assert_eq!((&file["note"], &file["removed"]), (&json!("ours"), &Value::Null));
}
