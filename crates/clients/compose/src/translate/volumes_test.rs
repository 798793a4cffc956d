use super::*;
use crate::translate::testing::*;

#[test]
fn volumes_are_populated_unless_nocopy() {
    let mounts = "volumes: ['my_data:/a', 'my_data:/b:ro', 'old:/c:nocopy', /d]";
    let volumes = "volumes: {my_data: {}, unused: {}, old: {external: true, name: one_data}}";
    let app = application(&(web_file(mounts) + volumes));
    let claims = app.of_kind(CLAIM_KIND);
    assert_eq!(claims.len(), 2);
    assert_eq!(claims[0]["metadata"]["name"], "app-my-data");
    assert_eq!(app.external[0].name, "one-data");
    assert_eq!(app.pod("web")["volumes"].as_array().unwrap().len(), 3);
    let anonymous = &app.pod("web")["volumes"][2]["persistentVolumeClaim"]["claimName"];
    assert_eq!(*anonymous, claims[1]["metadata"]["name"]);
    let annotations = &app.template("web")["metadata"]["annotations"];
    assert_eq!(annotations[POPULATE_ANNOTATION], "volume-0,volume-2");
    let second = json!({"name": "volume-0", "mountPath": "/b", "readOnly": true});
    assert_eq!(app.container("web")["volumeMounts"][1], second);
}

#[test]
fn volumes_that_one_service_needs_together_are_placed_together() {
    let app = application(
        "services:
  a: {image: i, volumes: ['one:/d']}
  b: {image: i, volumes: ['two:/d']}
  both: {image: i, volumes: ['one:/d', 'two:/e']}
  apart: {image: i, volumes: ['three:/d']}
volumes: {one: {}, two: {}, three: {}}",
    );
    for service in ["a", "b", "both"] {
        assert_eq!(BTreeSet::from_iter(app.claims(service)), ["app-one", "app-two"].into());
    }
    assert_eq!(app.container("a")["volumeMounts"].as_array().unwrap().len(), 1);
    assert_eq!(app.claims("apart"), ["app-three"]);
}

#[test]
fn of_driver_options_only_a_bind_is_translated() {
    let file = |options: &str| {
        format!("{}volumes: {{v: {{driver_opts: {options}}}}}", web_file("volumes: ['v:/d']"))
    };
    let app = application(&file("{type: none, o: bind, device: /srv/v}"));
    assert_eq!(app.pod("web")["volumes"][0]["hostPath"]["path"], "/srv/v");
    assert!(app.data[0].volumes.is_empty());
    assert!(app.data[0].directories.contains_key(Path::new("/srv/v")));
    let found = errors(&file("{type: nfs, o: addr=192.0.2.1, device: ':/v'}"));
    assert!(found.contains("compose.yaml:3: volumes.v.driver_opts"), "{found}");
}

#[test]
fn tmpfs_and_shared_memory_are_in_memory() {
    let app = web("tmpfs: /run, shm_size: 256m");
    let volumes = &app.pod("web")["volumes"];
    assert_eq!(volumes[0]["emptyDir"], json!({"medium": "Memory", "mode": 0o1777}));
    assert_eq!(volumes[1]["emptyDir"]["sizeLimit"], "256Mi");
    assert_eq!(app.container("web")["volumeMounts"][1]["mountPath"], "/dev/shm");
}
