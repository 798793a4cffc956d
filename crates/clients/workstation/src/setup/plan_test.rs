use super::*;
use crate::setup::machine::tests::machine;
use crate::setup::status::Master;

const MASTER: &str = "cluster=a quorate-master=yes version=1.0.0 package=installed";

/// The masters m1, m2 and so on, each up or down.
fn status(masters: &[bool]) -> Status {
    let masters = masters.iter().enumerate().map(|(index, &up)| Master {
        name: format!("m{}", index + 1),
        reachable: up,
        serving: up,
        ..Master::default()
    });
    Status { cluster_version: 4, masters: masters.collect(), ..Status::default() }
}

fn outcome(machines: &[Machine], masters: &[bool]) -> String {
    let describe = |step: &Step| format!("{:?} {}", step.action, step.role());
    match check(machines, "1.0.0").and_then(|_| plan(machines, &status(masters), "1.0.0", None)) {
        Ok(steps) => Vec::from_iter(steps.iter().map(describe)).join(", "),
        Err(error) => error.message(),
    }
}

#[test]
fn the_first_three_become_masters() {
    let machines = [4, 2, 3, 1].map(|n| machine(n, ""));
    assert_eq!(outcome(&machines, &[]), "Join master, Init master, Join master, Join node");
    assert!(plan(&machines, &status(&[]), "1.0.0", Some(5)).is_err());
}

#[test]
fn an_unfinished_init_stays_on_its_machine() {
    let machines = [machine(1, ""), machine(2, &format!("{MASTER} founding=yes"))];
    assert_eq!(outcome(&machines, &[]), "Join master, Init master");
}

#[test]
fn a_wiped_master_rejoins() {
    let machines = [machine(4, ""), machine(1, ""), machine(2, MASTER)];
    assert_eq!(outcome(&machines, &[false, true, true]), "Join node, Rejoin master, Keep master");
}

#[test]
fn conflicts_are_refused() {
    for (other, part) in [
        (machine(1, MASTER), "the same machine"),
        (machine(4, "hostname=m1"), "both called m1"),
        (machine(4, "hostname=m2"), "another machine of the cluster"),
        (machine(4, "cluster=b"), "different clusters"),
        (machine(4, "data=b"), "holds a cluster's data"),
        (machine(4, "version=1.1.0"), "does not downgrade"),
        (machine(2, &format!("{MASTER} version=0.9.0")), "also name m3"),
        (machine(2, &format!("{MASTER} replaced=yes")), "also name m3"),
    ] {
        let message = outcome(&[machine(1, MASTER), other], &[true; 3]);
        assert!(message.contains(part), "{message}");
    }
}

#[test]
fn an_upgrade_of_an_old_cluster_is_refused_with_both_ways_forward() {
    let running = |version: &str| [machine(1, &format!("{MASTER} version={version}"))];
    let unfinalized = Status { cluster_version: 3, ..status(&[true]) };
    for refused in [
        check(&running("0.3.0"), "1.0.0").map(drop),
        check_cluster_version(&running("0.4.0"), &unfinalized, "1.0.0"),
    ] {
        let message = refused.unwrap_err().message();
        assert!(message.contains("finalize") && message.contains("stop all masters"), "{message}");
    }
    assert!(check(&running("0.4.0"), "1.0.0").is_ok());
    assert!(check_cluster_version(&running("0.4.0"), &status(&[true]), "1.0.0").is_ok());
    assert!(check_cluster_version(&running("0.4.0"), &unfinalized, "0.4.0").is_ok());
}
