use super::*;
use crate::docker::spec::tests::{container_spec, sandbox_spec};

fn hollow() -> Hollow {
    Hollow::new(Arc::default())
}

fn sandbox(annotations: &[(&str, &str)]) -> SandboxSpec {
    let named = |(name, value): &(&str, &str)| (format!("{PREFIX}{name}"), (*value).to_owned());
    SandboxSpec { annotations: annotations.iter().map(named).collect(), ..sandbox_spec() }
}

async fn start(hollow: &Hollow, annotations: &[(&str, &str)]) {
    hollow.start_sandbox(&sandbox(annotations)).await.unwrap();
    hollow.start_container(&container_spec()).await.unwrap();
}

async fn container(hollow: &Hollow) -> ContainerInfo {
    let all = hollow.list(Some("u1")).await.unwrap();
    all.into_iter().find(|record| record.role == Role::App).unwrap()
}

#[tokio::test]
async fn container_can_be_started_stopped_and_removed() {
    let hollow = hollow();
    start(&hollow, &[("cpu", "250m"), ("memory", "1Mi")]).await;
    let running = container(&hollow).await;
    assert_eq!((running.state, running.unready), (RunState::Running, false));
    let samples = hollow.samples(std::slice::from_ref(&running.id)).await.unwrap();
    assert_eq!(samples[0].memory_bytes, 1 << 20);
    hollow.stop(&running.id, Duration::from_secs(1)).await.unwrap();
    let ended = container(&hollow).await;
    assert_eq!((ended.state, ended.exit_code), (RunState::Exited, SIGTERM));
    for record in hollow.list(None).await.unwrap() {
        hollow.remove(&record.id).await.unwrap();
    }
    assert!(hollow.list(None).await.unwrap().is_empty());
    assert!(hollow.0.state.lock().pods.is_empty());
}

#[tokio::test]
async fn annotations_control_readiness_and_exit() {
    let hollow = hollow();
    let mut events = hollow.events().await.unwrap();
    // The delay is long enough to observe the unready state on a busy machine.
    let annotations = [("ready-after", "1"), ("run-seconds", "1.5"), ("exit-code", "7")];
    start(&hollow, &annotations).await;
    assert!(container(&hollow).await.unready);
    assert_eq!(events.next().await.as_deref(), Some("u1"));
    assert!(!container(&hollow).await.unready);
    assert_eq!(events.next().await.as_deref(), Some("u1"));
    let ended = container(&hollow).await;
    assert_eq!((ended.state, ended.exit_code), (RunState::Exited, 7));
}

#[tokio::test]
async fn invalid_annotation_is_named_in_error() {
    for (name, value) in [("run-seconds", "-1"), ("exit-code", "x"), ("cpu", "many")] {
        let sandbox = sandbox(&[(name, value)]);
        let error = hollow().start_sandbox(&sandbox).await.unwrap_err().to_string();
        assert!(error.contains(name) && error.contains(value), "{error}");
    }
}
