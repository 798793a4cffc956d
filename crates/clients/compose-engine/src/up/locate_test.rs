use quorate_compose::translate::{CONTROL_PLANE_LABEL, pin};
use quorate_objects::storage::SELECTED_NODE;
use serde_json::{Value, json};

use super::*;
use crate::testing::{deployed, project, stored};

const SHARED: &str = "services:
  db: {image: i, volumes: ['./data:/d']}
  backup: {image: i, volumes: ['./data/dump:/d', 'v:/v']}
volumes: {v: {}}";

/// A cluster of n1, which is a manager, and n2.
#[derive(Default)]
struct World {
    claims: Vec<Object>,
    pods: Vec<Object>,
    existing: Vec<Object>,
    nodes: Vec<Object>,
    host: Host,
    earlier: Earlier,
    choices: Choices<'static>,
}

impl World {
    fn new() -> Self {
        let node = |name, labels: Value| {
            stored(&json!({"kind": "Node", "metadata": {"name": name, "labels": labels}}))
        };
        let nodes = vec![node("n1", json!({CONTROL_PLANE_LABEL: ""})), node("n2", json!({}))];
        Self { nodes, ..Self::default() }
    }

    fn pin(&mut self, path: &str, node: &str) {
        let mut claim = pin("app", "app", Path::new(path));
        claim["metadata"]["annotations"][SELECTED_NODE] = json!(node);
        self.claims.push(stored(&claim));
    }

    fn writer(&mut self, service: &str, node: &str) {
        let (_, application) = project(SHARED);
        let workload = application.workloads.iter().find(|one| one.service == service).unwrap();
        let mut pod = workload.object["spec"]["template"].clone();
        pod["kind"] = json!("Pod");
        pod["spec"]["nodeName"] = json!(node);
        self.pods.push(stored(&pod));
    }

    /// The node, the adopted volumes and the number of overruled pins.
    fn locate(&self, file: &str) -> Result<(Option<String>, Vec<String>, usize), LocateError> {
        let (_, application) = project(file);
        let Self { claims, pods, existing, nodes, host, earlier, choices } = self;
        let (nodes, workloads) = (Some(nodes.as_slice()), &application.workloads);
        let facts = Facts { claims, pods, existing, nodes, host, earlier, workloads, choices };
        let found = locate(&application.data[0], &facts)?;
        let adopted = found.adoptions.into_iter().map(|one| one.volume).collect();
        Ok((found.node, adopted, found.overruled.len()))
    }

    #[track_caller]
    fn assert_on(&self, node: &str) {
        assert_eq!(self.locate(SHARED).unwrap().0.as_deref(), Some(node));
    }

    #[track_caller]
    fn assert_stops(&self, file: &str, expected: &str) {
        let problem = self.locate(file).unwrap_err().to_string();
        assert!(problem.contains(expected), "{problem}");
    }
}

#[test]
fn files_on_this_machine_count_only_until_the_cluster_knows_better() {
    let mut world = World::new();
    world.host.paths.insert("/app/data".into(), Content::Directory);
    assert_eq!(world.locate(SHARED).unwrap().0, None, "a workstation is no node");
    world.host.nodes.insert("n1".into());
    world.assert_on("n1");
    world.pin("/app/data/dump", "n2");
    world.assert_on("n2");
}

#[test]
fn an_existing_project_stays_where_it_runs_unless_that_is_ambiguous() {
    let mut world = World::new();
    world.existing = deployed(SHARED);
    world.assert_stops(SHARED, "no pod that shows which node has /app/data");
    world.writer("db", "n2");
    world.assert_on("n2");
    world.writer("backup", "n1");
    world.assert_stops(SHARED, "backup writes to /app/data on node n1");
    world.choices.stated.insert("db".into(), "n1".into());
    world.assert_on("n1");
}

#[test]
fn renamed_project_finds_its_directory() {
    let mut world = World::new();
    world.pin("/app/data", "n2");
    world.earlier.claims = std::mem::take(&mut world.claims);
    world.assert_on("n2");
    world.host.nodes.insert("n1".into());
    world.host.paths.insert("/app/data".into(), Content::Directory);
    world.assert_stops(SHARED, "project app has /app/data on node n2");
}

#[test]
fn stopped_container_passes_on_anonymous_volume() {
    let (mut world, file) = (World::new(), "services: {db: {image: i, volumes: [/d]}}");
    world.host.nodes.insert("n1".into());
    world.host.volumes = Some(["abc".to_owned()].into());
    world.host.mounted.insert(("db".into(), "/d".into()), "abc".into());
    assert_eq!(world.locate(file).unwrap().1, ["abc"]);
    world.host.volume_users.insert("abc".into(), "app-db-1".into());
    world.assert_stops(file, "docker stop app-db-1");
}

#[test]
fn a_pin_yields_only_to_the_flag() {
    let mut world = World::new();
    world.pin("/app/data", "n2");
    let on_manager = "services: {db: {image: i, volumes: ['./data:/d'], \
                      deploy: {placement: {constraints: [node.role==manager]}}}}";
    world.assert_stops(on_manager, "excludes node n2");
    world.nodes.pop();
    world.assert_stops(SHARED, "node n2, which is not in the cluster");
    world.choices.stated.insert("db".into(), "n1".into());
    assert_eq!(world.locate(on_manager).unwrap(), (Some("n1".into()), Vec::new(), 1));
}

#[test]
fn a_volume_of_docker_compose_is_adopted_only_on_a_node_and_when_unused() {
    let mut world = World::new();
    world.host.volumes = Some(["app_v".to_owned()].into());
    world.assert_stops(SHARED, "app_v is on this machine, which is not known as a node");
    world.nodes[1].value["status"] =
        json!({"volumesAttached": [{"name": "compose.docker.com/app_v"}]});
    assert_eq!(world.locate(SHARED).unwrap(), (Some("n2".into()), vec!["app_v".into()], 0));
    world.nodes[1].value["status"]["volumesInUse"] = json!(["compose.docker.com/app_v"]);
    world.assert_stops(SHARED, "container on node n2 still uses");
    world.host.nodes.insert("n1".into());
    world.assert_stops(SHARED, "the nodes n1, n2 each have");
    world.choices.stated.insert("db".into(), "n1".into());
    world.assert_on("n1");
    world.host.volume_users.insert("app_v".into(), "app-db-1".into());
    world.assert_stops(SHARED, "container app-db-1 still uses the Docker volume app_v");
    world.choices.no_adopt = true;
    assert!(world.locate(SHARED).unwrap().1.is_empty());
    world.host.path_users.insert("/app/data".into(), "app-db-1".into());
    world.assert_stops(SHARED, "still uses /app/data");
}

#[test]
fn a_moved_pin_and_another_project_directory_are_warned_of() {
    let (_, application) = project(SHARED);
    let warn = |claims: &[Object], found: &Location<'_>| {
        surprises(&application.data[0], found, &application.data, claims).join("\n")
    };
    let mut world = World::new();
    world.pin("/checkout/data", "n2");
    let warning = warn(&world.claims, &Location::default());
    assert!(warning.contains("no service mounts /checkout/data on node n2"), "{warning}");
    world.pin("/app/data", "n2");
    assert_eq!(warn(&world.claims, &Location::default()), "");
    let (node, overruled) = (Some("n1".to_owned()), vec![&world.claims[1]]);
    let warning = warn(&world.claims, &Location { node, overruled, adoptions: Vec::new() });
    assert!(warning.contains("on node n1; nothing is copied from node n2"), "{warning}");
}

#[test]
fn a_restored_pin_does_not_move_before_it_is_installed() {
    let mut world = World::new();
    world.pin("/srv/db", "n1");
    world.claims[0].value["spec"]["volumeName"] = json!("pv");
    let mut volume = serde_json::from_value(json!({"metadata": {"name": "pv"}})).unwrap();
    Identity { mark: Some("m".into()), ..Identity::default() }.store(&mut volume);
    world.earlier.volumes.push(volume);
    world.choices.stated.insert("db".into(), "n2".into());
    let found = world.locate("services: {db: {image: i, volumes: ['/srv/db:/d']}}");
    assert!(matches!(found, Err(LocateError::NotInstalled { .. })), "{found:?}");
}
