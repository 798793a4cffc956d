use super::*;
use crate::evidence::{AcknowledgedRow, TableRead};
use crate::invariants::violations;

/// The project `bind` acknowledges rows 1 and 2 at those times, and `volume` row 3.
fn check(reads: &[(u64, &[u64])]) -> Vec<String> {
    let mut evidence = Evidence::default();
    for (project, row) in [("bind", 1), ("bind", 2), ("volume", 3)] {
        let row = AcknowledgedRow { project: project.into(), row, at: row };
        evidence.guestbook.acknowledged.push(row);
    }
    for (sent, rows) in reads {
        let (project, after) = ("bind".into(), "an outage".into());
        evidence.guestbook.reads.push(TableRead {
            project,
            after,
            sent: *sent,
            rows: rows.to_vec(),
        });
    }
    violations(&ROWS, &evidence)
}

#[test]
fn a_missing_row_is_a_violation_even_if_it_returns() {
    let found = check(&[(10, &[2]), (20, &[1, 2])]);
    assert_eq!(found, ["bind: 1 of 2 acknowledged rows are missing, such as 1, after: an outage"]);
    assert_eq!(check(&[(10, &[])]).len(), 1);
}

#[test]
fn rows_that_were_not_acknowledged_before_the_read_are_optional() {
    assert_eq!(check(&[(2, &[1]), (10, &[1, 2, 99])]), Vec::<String>::new());
}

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
    violations(&DIRECTORIES, &evidence).len()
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
