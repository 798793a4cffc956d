//! Worker tests over the fake runtime. They share the manager tests' fixture.

use super::*;
use crate::pods::outbox::Batch;

fn with_spec(spec: Value) -> Pod {
    let mut object = pod("p", "Always", &[]);
    object.spec = parse(spec);
    object.spec.as_mut().unwrap().automount_service_account_token = Some(false);
    object
}

fn condition<'a>(status: &'a Value, kind: &str) -> &'a Value {
    let mut all = status["conditions"].as_array().into_iter().flatten();
    all.find(|one| one["type"] == kind).unwrap_or(&Value::Null)
}

impl Fixture {
    async fn until_ready(&mut self) -> Value {
        self.until_status("ready", |status| condition(status, "Ready")["status"] == "True").await
    }

    fn starts(&self) -> usize {
        self.fake.state.lock().container_specs.len()
    }
}

#[tokio::test]
async fn pruned_containers_do_not_rerun() {
    for from_file in [true, false] {
        let mut first = fixture();
        let mut object = with_spec(json!({"restartPolicy": "Never",
            "initContainers": [{"name": "i", "image": "img:1"}],
            "containers": [{"name": "a", "image": "img:1"}, {"name": "b", "image": "img:1"}]}));
        first.assign(&object);
        first.until_running(&["i"]).await;
        first.fake.exit("i", 0);
        first.until_ready().await;
        first.fake.exit("a", 3);
        let exited = |s: &Value| s["containerStatuses"][0]["state"]["terminated"]["exitCode"] == 3;
        let before = first.until_status("exited", exited).await;
        first.fake.state.lock().records.retain(|record| !record.ended());
        sync_pod(&mut first, false).await;
        assert_eq!(told(&first.outbox).unwrap().0, before);

        let Fixture { fake, folder, manager, .. } = first;
        drop(manager);
        if !from_file {
            object.status = parse(before.clone());
        }
        let folder = if from_file { folder } else { tempfile::tempdir().unwrap() };
        let mut second = fixture_in(fake, folder);
        second.assign(&object);
        let after = second.until_status("recovered", exited).await;
        sync_pod(&mut second, false).await;
        assert_eq!(after["initContainerStatuses"], before["initContainerStatuses"]);
        assert_eq!(after["containerStatuses"], before["containerStatuses"]);
        assert_eq!(second.starts(), 3);
    }
}

#[tokio::test(start_paused = true)]
async fn reports_unready_during_slow_liveness_kill() {
    let mut fixture = fixture();
    let exec = json!({"command": ["x"]});
    fixture.assign(&with_spec(json!({"containers": [{"name": "a", "image": "img:1",
        "livenessProbe": {"exec": exec, "periodSeconds": 1, "failureThreshold": 1,
            "terminationGracePeriodSeconds": 900},
        "readinessProbe": {"exec": exec, "periodSeconds": 1, "failureThreshold": 4}}]})));
    fixture.until_ready().await;
    {
        let mut state = fixture.fake.state.lock();
        (state.exec_code, state.stop_takes) = (1, Duration::from_secs(900));
    }
    fixture.until_status("unready", |s| condition(s, "Ready")["status"] == "False").await;
    assert!(running(&fixture.fake, "a"));
    assert_eq!(fixture.fake.state.lock().graces, [Duration::from_secs(900)]);
}

fn sized(cpu: &str, memory: &str) -> Pod {
    let amounts = json!({"cpu": cpu, "memory": memory});
    with_spec(json!({"restartPolicy": "Never", "containers": [{"name": "a", "image": "img:1",
        "resources": {"requests": amounts, "limits": amounts},
        "resizePolicy": [{"resourceName": "memory", "restartPolicy": "RestartContainer"}]}]}))
}

#[tokio::test(start_paused = true)]
async fn resize_waits_for_capacity_and_follows_policy() {
    let mut fixture = fixture();
    let limits = |status: &Value| status["containerStatuses"][0]["resources"]["limits"].clone();
    let mut other = sized("1", "64Mi");
    other.metadata = pod("other", "Never", &[]).metadata;
    confirm(&fixture.objects, &[serde_json::to_value(other).unwrap()]);
    fixture.assign(&sized("500m", "64Mi"));
    fixture.until_ready().await;
    for (cpu, reason) in [("3", "Infeasible"), ("1500m", "Deferred")] {
        fixture.assign(&sized(cpu, "64Mi"));
        let pending = |s: &Value| condition(s, "PodResizePending")["reason"] == reason;
        let status = fixture.until_status(reason, pending).await;
        assert_eq!(status["containerStatuses"][0]["allocatedResources"]["cpu"], "500m");
    }
    fixture.fake.state.lock().update_error = Some("refused".into());
    confirm(&fixture.objects, &[]);
    let failed = |s: &Value| condition(s, "PodResizeInProgress")["reason"] == "Error";
    assert_eq!(limits(&fixture.until_status("failed", failed).await)["cpu"], "500m");
    fixture.fake.state.lock().update_error = None;
    let status = fixture.until_status("resized", |s| limits(s)["cpu"] == "1500m").await;
    assert!(condition(&status, "PodResizeInProgress").is_null());
    assert_eq!((fixture.starts(), fixture.fake.state.lock().updates.len()), (1, 1));

    fixture.assign(&sized("1500m", "128Mi"));
    let restarted = |s: &Value| s["containerStatuses"][0]["restartCount"] == 1;
    let status = fixture.until_status("restarted", restarted).await;
    assert_eq!(status["phase"], "Running");
    assert_eq!(fixture.fake.records().last().unwrap().resources.memory_limit, Some(128 << 20));
}

#[tokio::test]
async fn does_not_resize_older_agents_container() {
    let mut old = record("p", Role::App, "a", 0);
    (old.resources.cpu.shares, old.resources.cpu.quota) = (Some(1024), Some(50_000));
    old.resources.memory_limit = Some(64 << 20);
    let before = [record("p", Role::Sandbox, "", 0), old];
    let mut fixture = fixture_with(&before);
    let mut object = sized("500m", "64Mi");
    object.status = parse(json!({"phase": "Running"}));
    fixture.assign(&object);
    fixture.until_ready().await;
    sync_pod(&mut fixture, false).await;
    assert_eq!(fixture.fake.records(), before);
}

#[tokio::test]
async fn reports_invalid_image_name_until_fixed() {
    let mut fixture = fixture();
    let named = |image: &str| with_spec(json!({"containers": [{"name": "a", "image": image}]}));
    fixture.assign(&named("Img:1"));
    let invalid =
        |s: &Value| s["containerStatuses"][0]["state"]["waiting"]["reason"] == "InvalidImageName";
    fixture.until_status("invalid", invalid).await;
    fixture.assign(&named("img:1"));
    fixture.until_ready().await;
}

#[tokio::test]
async fn changed_image_runs_to_completion_without_restart_policy() {
    let mut fixture = fixture();
    let named = |image: &str| {
        with_spec(json!({"restartPolicy": "Never", "containers": [{"name": "a", "image": image}]}))
    };
    fixture.assign(&named("img:1"));
    fixture.until_ready().await;
    fixture.assign(&named("img:2"));
    let replaced = |s: &Value| s["containerStatuses"][0]["restartCount"] == 1;
    assert_eq!(fixture.until_status("replaced", replaced).await["phase"], "Running");
    fixture.fake.exit("a", 0);
    fixture.until_status("succeeded", |s| s["phase"] == "Succeeded").await;
    assert_eq!(fixture.starts(), 2);
}

#[tokio::test(start_paused = true)]
async fn deletion_interrupts_post_start_hook() {
    let mut fixture = fixture();
    fixture.fake.state.lock().exec_takes = Duration::from_secs(100_000);
    fixture.assign(&with_spec(json!({"containers": [{"name": "a", "image": "img:1",
        "lifecycle": {"postStart": {"exec": {"command": ["x"]}}}}]})));
    fixture.until("in the hook", |fake, _| fake.state.lock().execs > 0).await;
    fixture.manager.assign(&[]);
    fixture.until("stopped", |fake, _| !running(fake, "a")).await;
}

#[tokio::test]
async fn starts_without_selinux_and_warns() {
    let mut fixture = fixture();
    fixture.assign(&with_spec(json!({"securityContext": {"seLinuxOptions": {"level": "s0"}},
        "containers": [{"name": "a", "image": "img:1"}]})));
    fixture.until_ready().await;
    let events = fixture.outbox.batch().unwrap().events;
    assert!(events.iter().any(|one| one.warning && one.reason == "SELinuxOptionsIgnored"));
}

#[tokio::test(start_paused = true)]
async fn pre_stop_sleep_counts_against_grace_period() {
    let mut fixture = fixture();
    let object = with_spec(json!({"terminationGracePeriodSeconds": 30, "containers": [
        {"name": "a", "image": "img:1", "lifecycle": {"preStop": {"sleep": {"seconds": 5}}}}]}));
    fixture.assign(&object);
    fixture.until_ready().await;
    fixture.assign(&deleted(object, 30));
    fixture.until("stopped", |fake, _| !running(fake, "a")).await;
    let left = fixture.fake.state.lock().graces[0].as_secs();
    assert!((24..=25).contains(&left), "{left}");
}

#[tokio::test]
async fn taken_host_port_fails_only_a_new_pod() {
    let with_port = |uid: &str, revision: &str| {
        let mut object = with_spec(json!({"containers": [{"name": uid, "image": "img:1",
            "ports": [{"containerPort": 80, "hostPort": 8080}]}]}));
        object.metadata.name = Some(uid.to_owned());
        object.metadata.uid = Some(uid.to_owned());
        object.metadata.resource_version = Some(revision.to_owned());
        object
    };
    let mut fixture = fixture();
    confirm(&fixture.objects, &[]);
    let mut started = with_port("started", "3");
    started.status = parse(json!({"startTime": "2026-01-01T00:00:00Z"}));
    fixture.manager.assign(&[with_port("new", "1"), started].map(Arc::new));
    let refused = |outbox: &Outbox| {
        outbox.batch().into_iter().flat_map(|batch| batch.pods).any(|one| {
            let status: Value = serde_json::from_slice(&one.status_json).unwrap();
            status["phase"] == "Failed" && status["reason"] == "NodePorts"
        })
    };
    fixture.until("refused", |fake, outbox| running(fake, "started") && refused(outbox)).await;
    assert_eq!(fixture.starts(), 1);
}

#[tokio::test]
async fn wrong_host_path_type_is_a_failed_mount() {
    let mut fixture = fixture();
    let host = json!({"path": fixture.folder.path(), "type": "File"});
    fixture
        .assign(&with_spec(json!({"volumes": [{"name": "v", "hostPath": host}], "containers": [
        {"name": "a", "image": "img:1", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}]})));
    let failed = |batch: Batch| batch.events.iter().any(|one| one.reason == "FailedMount");
    fixture.until("reported", |_, outbox| outbox.batch().is_some_and(failed)).await;
}

#[tokio::test(start_paused = true)]
async fn deletion_waits_briefly_for_a_start_in_the_engine() {
    let mut fixture = fixture();
    // The hook keeps the step in flight.
    fixture.fake.state.lock().exec_takes = Duration::from_secs(100_000);
    let object = with_spec(json!({"containers": [{"name": "a", "image": "img:1",
        "lifecycle": {"postStart": {"exec": {"command": ["x"]}}}}]}));
    fixture.assign(&object);
    fixture.until("starting", |fake, _| fake.state.lock().execs > 0).await;
    fixture.fake.state.lock().records.last_mut().unwrap().state = RunState::Created;
    let begun = Instant::now();
    fixture.assign(&deleted(object, 1));
    fixture.until("removed", |fake, _| fake.records().is_empty()).await;
    assert!(begun.elapsed() >= Duration::from_secs(5));
}
