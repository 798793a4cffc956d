use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use super::*;
use crate::floating::program::tests::install;
use crate::floating::schedule::tests::requests;

fn assigned(requests: Requests) -> Option<Assigned> {
    let (addresses, predecessors) = (BTreeMap::new(), BTreeMap::new());
    Some(Assigned { addresses, predecessors, requests, confirmed: true })
}

async fn until(condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(20);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn losing_the_address_or_the_leader_kills_the_command() {
    for loses_leader in [false, true] {
        let (dir, programs) = install("sleep 600 & echo $! >new; mv new pid; wait");
        let addresses = watch::Sender::new(assigned(requests(0)));
        let leader = watch::Sender::new(true);
        let mut provider = Provider {
            cluster: "live".to_owned(),
            assigned: addresses.subscribe(),
            has_leader: leader.subscribe(),
            problems: watch::Sender::default(),
        };
        let task = tokio::spawn(async move { provider.run_with(&programs).await });
        let file = dir.path().join("pid");
        until(|| file.exists()).await;
        let stat = format!("/proc/{}/stat", fs::read_to_string(file).unwrap().trim());
        let is_alive = || fs::read_to_string(&stat).is_ok_and(|text| !text.contains(") Z "));
        assert!(is_alive());
        if loses_leader {
            leader.send_replace(false);
        } else {
            addresses.send_replace(assigned(Requests::new()));
        }
        until(|| !is_alive()).await;
        task.abort();
    }
}

#[test]
fn a_copy_of_the_cluster_claims_nothing() {
    let mut provider = Provider {
        cluster: "copy".to_owned(),
        assigned: watch::channel(assigned(requests(0))).1,
        has_leader: watch::channel(true).1,
        problems: watch::Sender::default(),
    };
    let mut schedule = Schedule::default();
    provider.sync(&mut schedule);
    assert!(schedule.start(Instant::now() + Duration::from_secs(600)).is_none());
    assert!(provider.problems.borrow()[0].contains("set clusterID to copy"));
}
