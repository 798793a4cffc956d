use super::*;

fn status(cluster: &str, name: &str, members: &[&str]) -> StatusResponse {
    let member = |name: &&str| Member {
        name: (*name).to_owned(),
        client_url: format!("https://{name}:7001"),
        ..Member::default()
    };
    let members = members.iter().map(member).collect();
    StatusResponse { cluster_id: cluster.into(), name: name.into(), members, ..Default::default() }
}

/// The file of cluster "blue" that listed these masters, after these answers.
fn updated(listed: &[&str], answers: &[StatusResponse]) -> Value {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("production.json");
    let entry = |name: &&str| json!({"name": name, "url": format!("https://tunnel-{name}:1")});
    let masters: Vec<Value> = listed.iter().map(entry).collect();
    let file = json!({"cluster_id": "blue", "masters": masters, "note": "mine"});
    fs::write(&path, file.to_string()).unwrap();
    ClusterFile::load(&path).unwrap().update(answers).unwrap();
    serde_json::from_slice(&fs::read(&path).unwrap()).unwrap()
}

fn names(file: &Value) -> Vec<&str> {
    file["masters"].as_array().unwrap().iter().map(|m| m["name"].as_str().unwrap()).collect()
}

#[test]
fn new_masters_are_added_and_the_rest_of_the_file_is_kept() {
    let file = updated(&["m1"], &[status("blue", "m1", &["m1", "m2", "m3"])]);
    assert_eq!(names(&file), ["m1", "m2", "m3"]);
    assert_eq!(file["masters"][0]["url"], "https://tunnel-m1:1");
    assert_eq!(file["masters"][1]["url"], "https://m2:7001");
    assert_eq!(file["note"], "mine");
}

#[test]
fn only_a_majority_removes_a_master() {
    let all = ["m1", "m2", "m3"];
    let alone = status("blue", "m1", &["m1"]);
    assert_eq!(names(&updated(&all, &[alone.clone(), alone])), all);
    let rest = ["m2", "m3"].map(|name| status("blue", name, &["m2", "m3"]));
    assert_eq!(names(&updated(&all, &rest)), ["m2", "m3"]);
}

#[test]
fn nothing_is_learned_from_another_cluster() {
    assert_eq!(names(&updated(&["m1"], &[status("red", "x", &["x", "y"])])), ["m1"]);
}

#[test]
fn a_master_that_has_moved_gets_its_new_urls_and_a_tunnel_is_kept() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("cluster.json");
    let masters = json!([
        {"name": "m1", "url": "https://old:7001", "peer_url": "https://old:7101"},
        {"name": "m2", "url": "https://tunnel:1", "peer_url": "https://m2:7101"},
    ]);
    fs::write(&path, json!({"cluster_id": "blue", "masters": masters}).to_string()).unwrap();
    let mut answer = status("blue", "m2", &["m1", "m2"]);
    for member in &mut answer.members {
        member.peer_url = format!("https://{}:7101", member.name);
    }
    ClusterFile::load(&path).unwrap().update(&[answer]).unwrap();
    let file = ClusterFile::load(&path).unwrap();
    assert_eq!(file.urls(), ["https://m1:7001", "https://tunnel:1"]);
    assert_eq!(file.masters[0].peer_url, "https://m1:7101");
}

#[test]
fn standbys_and_low_priorities_come_last() {
    let mut answer = status("blue", "m3", &["m1", "m2", "m3", "m4"]);
    assert_eq!(names(&updated(&["m4"], std::slice::from_ref(&answer))), ["m4", "m1", "m2", "m3"]);
    answer.members[0].standby = true;
    answer.members[1].leader_priority = Some(0);
    assert_eq!(names(&updated(&["m1", "m2", "m3"], &[answer])), ["m3", "m4", "m2", "m1"]);
}
