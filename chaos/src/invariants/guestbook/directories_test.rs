use super::INVARIANT;
use crate::evidence::{DataDirectory, Evidence};
use crate::invariants::violations;

/// Project, machine, path and system identifier.
type Found = (&'static str, &'static str, &'static str, &'static str);

const FIRST: Found = ("bind", "m1", "/data", "7");

fn count(found: &[Found]) -> usize {
    let mut evidence = Evidence::default();
    for &(project, machine, path, system_id) in found {
        evidence.guestbook.directories.push(DataDirectory {
            project: project.into(),
            after: "an outage".into(),
            machine: machine.into(),
            path: path.into(),
            system_id: system_id.into(),
        });
    }
    violations(&INVARIANT, &evidence).len()
}

#[test]
fn each_project_may_have_its_own_directory() {
    assert_eq!(count(&[FIRST, ("volume", "m2", "/volume", "8"), FIRST]), 0);
}

#[test]
fn another_machine_path_or_initialization_is_reported_once() {
    for second in
        [("bind", "m2", "/data", "7"), ("bind", "m1", "/new", "7"), ("bind", "m1", "/data", "8")]
    {
        assert_eq!(count(&[FIRST, second, second]), 1, "{second:?}");
    }
}
