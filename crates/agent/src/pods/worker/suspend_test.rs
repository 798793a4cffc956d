//! Node shutdown tests over the fake runtime. They share the manager tests' fixture.

use std::path::Path;

use quorate_objects::pod::{NODE_UNAVAILABLE, REPLACING, set_condition};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::pods::shutdown::Phase;
use crate::shutdown::{self, ShutdownRequest, request_shutdown};

fn ranked(name: &str, policy: &str, priority: i32) -> Pod {
    let mut object = pod(name, policy, &[name]);
    object.spec.as_mut().unwrap().priority = Some(priority);
    set_condition(&mut object, NODE_UNAVAILABLE, "True", Some("Waiting"), None);
    object
}

fn status_of(outbox: &Outbox, uid: &str) -> Value {
    let all = outbox.batch().into_iter().flat_map(|batch| batch.pods);
    let mut own = all.filter(|status| status.uid == uid);
    own.next().map_or(Value::Null, |status| serde_json::from_slice(&status.status_json).unwrap())
}

impl Fixture {
    fn assign_all(&mut self, pods: &[Pod]) {
        let values: Vec<_> = pods.iter().map(|one| serde_json::to_value(one).unwrap()).collect();
        confirm(&self.objects, &values);
        self.manager.assign(&pods.iter().cloned().map(Arc::new).collect::<Vec<_>>());
    }

    /// Serves the shutdown socket and sends it a stop request.
    fn shut_down(&self, grace_seconds: u64) -> tokio::task::JoinHandle<Option<String>> {
        let (dir, context) = (self.folder.path().to_owned(), self.manager.context.clone());
        let grace = Duration::from_secs(grace_seconds);
        shutdown::serve(&dir, context, grace, CancellationToken::new()).unwrap();
        tokio::spawn(async move { request_shutdown(&dir, ShutdownRequest::Stop).await.unwrap() })
    }
}

#[tokio::test]
async fn pods_stop_by_priority_and_resume_without_backoff() {
    let mut fixture = fixture();
    let pods =
        [ranked("db", "Always", 9), ranked("job", "Never", 5), ranked("web", "OnFailure", 0)];
    fixture.assign_all(&pods);
    fixture.until("running", |fake, _| ["db", "job", "web"].iter().all(|c| running(fake, c))).await;
    fixture.fake.state.lock().records.iter_mut().for_each(|record| record.failures = 8);
    let request = fixture.shut_down(4);
    fixture.until("stopped", |_, _| request.is_finished()).await;
    assert!(request.await.unwrap().is_some());
    let records = fixture.fake.records();
    let stopped = fixture.fake.state.lock().stopped.clone();
    let name = |id: &String| records.iter().find(|r| r.id == *id).unwrap().container.as_str();
    let order: Vec<_> = stopped.iter().map(name).collect();
    assert_eq!(order, ["web", "", "job", "", "db", ""], "each sandbox outlasts its container");

    fixture.until("reported", |_, outbox| status_of(outbox, "job")["phase"] == "Failed").await;
    assert_eq!(status_of(&fixture.outbox, "job")["reason"], "Terminated");
    let waiting = &status_of(&fixture.outbox, "web")["containerStatuses"][0]["state"]["waiting"];
    assert_eq!(waiting["reason"], "NodeShutdown");

    // Simulate a reboot: the new agent finds only the data directory and containers that exited
    // with 0.
    let Fixture { fake, folder, manager, .. } = fixture;
    drop(manager);
    fake.state.lock().records.iter_mut().for_each(|record| record.exit_code = 0);
    let mut booted = fixture_in(fake, folder);
    booted.assign_all(&pods);
    booted.until_running(&["db", "web"]).await;
    booted.until("the Job's pod", |_, outbox| status_of(outbox, "job")["phase"] == "Failed").await;
    let specs = booted.fake.state.lock().container_specs.clone();
    assert_eq!(specs.iter().map(|spec| spec.failures).collect::<Vec<_>>(), [0; 5]);
}

#[tokio::test]
async fn draining_defers_pod_stops_and_starts() {
    let mut fixture = fixture();
    let (mut web, mut old) = (ranked("web", "Always", 0), ranked("old", "Always", 0));
    set_condition(&mut web, NODE_UNAVAILABLE, "True", Some(REPLACING), None);
    fixture.assign_all(&[web.clone(), old.clone()]);
    fixture.until_running(&["web", "old"]).await;
    let context = fixture.manager.context.clone();
    context.shutdown.set_has_leader(true);
    let request = fixture.shut_down(300);
    fixture.until("draining", |_, _| context.shutdown.phase() == Phase::Draining).await;
    old.metadata.deletion_timestamp = Some(quorate_objects::time::now());
    fixture.assign_all(&[web.clone(), old.clone(), ranked("late", "Always", 0)]);
    fixture.fake.state.lock().looks = 0;
    fixture.until("many syncs", |fake, _| fake.state.lock().looks > 100).await;
    assert!(fixture.fake.state.lock().stopped.is_empty());

    context.shutdown.set_has_leader(false);
    web.metadata.deletion_timestamp = Some(quorate_objects::time::now());
    fixture.assign_all(&[web, old, ranked("late", "Always", 0)]);
    fixture.until("stopped", |_, _| request.is_finished()).await;
    assert!(!["web", "old", "late"].iter().any(|name| running(&fixture.fake, name)));
    request_shutdown(fixture.folder.path(), ShutdownRequest::Cancel).await.unwrap();
    fixture.until_running(&["late"]).await;
}

#[tokio::test]
async fn node_grace_period_caps_pod_grace_period() {
    let mut fixture = fixture();
    let mut slow = ranked("slow", "Always", 0);
    slow.spec.as_mut().unwrap().termination_grace_period_seconds = Some(i64::from(u32::MAX));
    set_condition(&mut slow, NODE_UNAVAILABLE, "True", Some(REPLACING), None);
    fixture.assign_all(&[slow]);
    fixture.until_running(&["slow"]).await;
    let request = fixture.shut_down(2);
    fixture.until("stopped", |_, _| request.is_finished()).await;
    assert_eq!(fixture.fake.state.lock().graces, [Duration::from_secs(2), Duration::ZERO]);
}

#[tokio::test]
async fn shutdown_request_without_agent_succeeds() {
    let response = request_shutdown(Path::new("/nonexistent"), ShutdownRequest::Stop).await;
    assert_eq!(response.unwrap(), None);
}
