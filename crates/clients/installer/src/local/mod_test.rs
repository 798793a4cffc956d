use quorate_cli::local::file;

use super::*;
use crate::testing::wanted;

fn cluster(dir: &Path) -> LocalCluster {
    let wanted = layout::ClusterOptions { masters: 1, nodes: 1, ..wanted(7000) };
    LocalCluster { dir: dir.to_owned(), spec: layout::plan(dir, &wanted) }
}

#[test]
fn the_file_survives_a_round_trip_and_clients_can_read_it() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = cluster(dir.path());
    cluster.spec.save(dir.path()).unwrap();
    assert_eq!(LocalCluster::open(dir.path()).unwrap().spec, cluster.spec);
    let file = ClusterFile::load(dir.path()).unwrap();
    assert_eq!(file.urls(), ["http://127.0.0.1:7001"]);
    assert_eq!(file.nodes[0].name, "n1");
    assert!(cluster.members().iter().all(|member| member.pid.is_none()));
}

#[test]
fn clients_ask_a_master_that_joined_later_but_up_does_not_start_it() {
    let dir = tempfile::tempdir().unwrap();
    cluster(dir.path()).spec.save(dir.path()).unwrap();
    let new = quorate_client::v1::Member {
        name: "m2".into(),
        client_url: "http://127.0.0.1:7002".into(),
        ..Default::default()
    };
    file::change(dir.path(), |file| file::add_master(file, &new)).unwrap();
    assert_eq!(ClusterFile::load(dir.path()).unwrap().urls().len(), 2);
    let members = LocalCluster::open(dir.path()).unwrap().members();
    let names: Vec<_> = members.iter().map(|member| member.name.as_str()).collect();
    assert_eq!(names, ["m1", "n1", "endpoint"]);
}

#[test]
fn one_command_at_a_time() {
    let dir = tempfile::tempdir().unwrap();
    let held = file::lock(dir.path()).unwrap();
    assert!(file::lock(dir.path()).unwrap_err().to_string().contains("another"));
    drop(held);
    file::lock(dir.path()).unwrap();
}

#[test]
fn folders() {
    let dir = tempfile::tempdir().unwrap();
    assert!(is_empty(dir.path()).unwrap());
    assert!(is_empty(&dir.path().join("none")).unwrap());
    std::fs::write(dir.path().join("x"), "").unwrap();
    assert!(!is_empty(dir.path()).unwrap());
}
