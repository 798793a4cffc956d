use k8s_openapi::api::core::v1::ContainerStatus;

use super::*;

fn pod(uid: &str) -> PodRef {
    PodRef { namespace: "d".into(), name: uid.into(), uid: uid.into() }
}

fn status(phase: &str) -> PodStatus {
    PodStatus { phase: Some(phase.into()), ..Default::default() }
}

#[test]
fn resends_status_until_acknowledged() {
    let outbox = Outbox::default();
    assert!(outbox.batch().is_none());
    outbox.put(&pod("1"), &status("Pending"), false);
    let lost = outbox.batch().unwrap();
    assert_eq!(lost.pods.len(), 1);
    let again = outbox.batch().unwrap();
    // The status changes while the batch is in flight, so the acknowledgement covers only the old
    // version.
    outbox.put(&pod("1"), &status("Running"), false);
    outbox.acknowledge(&again, &[]);
    let newer = outbox.batch().unwrap();
    outbox.acknowledge(&newer, &["1".into()]);
    assert!(outbox.batch().is_some(), "the leader asked for it again");
    outbox.acknowledge(&newer, &[]);
    assert!(outbox.batch().is_none());
    outbox.put(&pod("1"), &status("Running"), false);
    assert!(outbox.batch().is_none(), "nothing changed");
}

#[test]
fn late_acknowledgement_does_not_cover_a_reassigned_pod() {
    let outbox = Outbox::default();
    outbox.put(&pod("1"), &status("Pending"), false);
    let in_flight = outbox.batch().unwrap();
    outbox.forget("1");
    outbox.put(&pod("1"), &status("Running"), false);
    outbox.acknowledge(&in_flight, &[]);
    assert!(!outbox.is_acknowledged("1"));
    assert_eq!(outbox.batch().unwrap().pods.len(), 1);
}

#[test]
fn resends_events_and_volumes_until_acknowledged() {
    let outbox = Outbox::default();
    let event = |reason: &str| v1::PodEvent { reason: reason.into(), ..Default::default() };
    outbox.removed(v1::RemovedVolume { name: "v".into(), uid: "1".into() });
    outbox.record(event("Pulled"));
    let batch = outbox.batch().unwrap();
    outbox.record(event("Created"));
    outbox.acknowledge(&batch, &["1".into()]);
    let next = outbox.batch().unwrap();
    assert_eq!((next.removed.len(), next.events.len()), (1, 1));
    assert_eq!(next.events[0].reason, "Created");
    outbox.acknowledge(&next, &[]);
    assert!(outbox.batch().is_none());
    for number in 0..2 * MAX_QUEUED_EVENTS {
        outbox.record(event(&number.to_string()));
    }
    let batch = outbox.batch().unwrap();
    assert_eq!(batch.events[0].reason, MAX_QUEUED_EVENTS.to_string(), "the oldest give way");
    outbox.record(event("last"));
    outbox.acknowledge(&batch, &[]);
    assert_eq!(outbox.batch().unwrap().events.len(), 1);
}

#[test]
fn resends_status_when_leader_copy_differs() {
    let outbox = Outbox::default();
    outbox.put(&pod("1"), &status("Running"), false);
    outbox.acknowledge(&outbox.batch().unwrap(), &[]);
    outbox.compare("1", Some(&status("Running")));
    assert!(outbox.batch().is_none());
    let mut gated = status("Running");
    gated.conditions =
        serde_json::from_value(serde_json::json!([{"type": "example.org/open", "status": "True"}]))
            .unwrap();
    outbox.put(&pod("1"), &PodStatus { conditions: Some(Vec::new()), ..status("Running") }, false);
    outbox.acknowledge(&outbox.batch().unwrap(), &[]);
    outbox.compare("1", Some(&gated));
    assert!(outbox.batch().is_none(), "what others have said is not ours to say");
    outbox.compare("1", Some(&status("Pending")));
    assert!(outbox.batch().is_some());
    outbox.forget("1");
    assert!(outbox.batch().is_none());
}

#[test]
fn batch_respects_size_limit() {
    let outbox = Outbox::default();
    let said = "\u{1}".repeat(20_000);
    for number in 0..40 {
        let told = PodStatus { message: Some(said.clone()), ..status("Failed") };
        outbox.put(&pod(&number.to_string()), &told, false);
    }
    let mut told = 0;
    while let Some(batch) = outbox.batch() {
        assert!(
            batch.pods.iter().map(|pod| pod.status_json.len()).sum::<usize>() <= MAX_BATCH_BYTES
        );
        told += batch.pods.len();
        outbox.acknowledge(&batch, &[]);
    }
    assert_eq!(told, 40, "each once");
    // A single status that exceeds the limit.
    let container = ContainerStatus { image: "i".repeat(200), ..ContainerStatus::default() };
    let many = PodStatus { container_statuses: Some(vec![container; 10_000]), ..status("Pending") };
    outbox.put(&pod("many"), &many, false);
    let batch = outbox.batch().unwrap();
    let told: PodStatus = serde_json::from_slice(&batch.pods[0].status_json).unwrap();
    assert_eq!(told, status("Pending"));
}

#[test]
fn a_burst_of_events_leaves_no_capacity_behind() {
    let outbox = Outbox::default();
    for _ in 0..MAX_QUEUED_EVENTS {
        outbox.enqueue(v1::PodEvent::default());
    }
    outbox.acknowledge(&outbox.batch().unwrap(), &[]);
    assert_eq!(outbox.events.lock().waiting.capacity(), 0);
}
