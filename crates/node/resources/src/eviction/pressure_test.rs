use serde_json::{Value, json};

use super::*;

fn short(readings: &[(Signal, u64, u64)]) -> Vec<Shortage> {
    let reading = |&(signal, available, capacity): &_| Reading { signal, available, capacity };
    shortages(&readings.iter().map(reading).collect::<Vec<_>>(), &Thresholds::default())
}

#[test]
fn no_pressure_on_large_disk_with_gigabytes_free() {
    let (free, size) = (10 << 30, 250 << 30);
    assert!(short(&[(Signal::NodeBytes, free, size), (Signal::ImageBytes, free, size)]).is_empty());
    assert_eq!(short(&[(Signal::NodeBytes, 1 << 30, size)]).len(), 1);
}

#[test]
fn shortages_sort_memory_first_and_skip_unknown_capacity() {
    let found = short(&[
        (Signal::ImageInodes, 4, 100),
        (Signal::Pids, 4, 100),
        (Signal::Memory, 0, 0),
        (Signal::Memory, 99 << 20, 1 << 30),
    ]);
    let signals: Vec<Signal> = found.iter().map(|shortage| shortage.signal).collect();
    assert_eq!(signals, [Signal::Memory, Signal::Pids, Signal::ImageInodes]);
}

#[test]
fn condition_clears_after_transition_period() {
    let (mut history, start) = (History::default(), Instant::now());
    let raised = history.update(&short(&[(Signal::Memory, 0, 1 << 30)]), start);
    let message = Some("memory.available fell below 100Mi".to_owned());
    assert_eq!(raised, Pressure { memory: message, ..Pressure::default() });
    assert_eq!(history.update(&[], start + TRANSITION_PERIOD / 2), raised);
    assert_eq!(history.update(&[], start + TRANSITION_PERIOD), Pressure::default());
}

#[test]
fn admission_depends_on_pressure_and_pod_class() {
    let pods = [
        json!({"containers": [{"name": "best-effort"}]}),
        json!({"containers": [{"name": "tolerant"}], "tolerations": [{"operator": "Exists"}]}),
        json!({"containers": [{"name": "burstable", "resources": {"requests": {"cpu": "1"}}}]}),
        json!({"containers": [{"name": "critical"}], "priority": 2_000_000_000}),
    ]
    .map(|spec: Value| serde_json::from_value::<Pod>(json!({"spec": spec})).unwrap());
    let admitted = |pressure: Pressure| pods.each_ref().map(|pod| pressure.admit(pod).is_ok());
    let on = || Some(String::new());
    assert_eq!(admitted(Pressure::default()), [true; 4]);
    let memory = Pressure { memory: on(), ..Pressure::default() };
    assert_eq!(admitted(memory), [false, true, true, true]);
    let pids = Pressure { pids: on(), ..Pressure::default() };
    assert_eq!(admitted(pids), [false, false, false, true]);
    let both = Pressure { memory: on(), disk: on(), pids: None };
    let refusal = both.admit(&pods[2]).unwrap_err().to_string();
    assert_eq!(refusal, "The node had condition: [MemoryPressure DiskPressure].");
}

#[test]
fn only_real_holders_pass_disk_pressure() {
    use k8s_openapi::api::core::v1::EphemeralContainer;
    use quorate_objects::volume_access::{Holder, holder_pod};

    use crate::eviction::ranking::{Candidate, victim};

    let real = holder_pod(&Holder {
        namespace: "a",
        name: "h",
        claim: "c",
        operation: "backup",
        node: None,
        read_only: true,
    });
    let mut copy = real.clone();
    copy.metadata.annotations = None;
    let mut debugged = real.clone();
    debugged.spec.get_or_insert_default().ephemeral_containers =
        Some(vec![EphemeralContainer::default()]);
    let full = Pressure { disk: Some(String::new()), ..Pressure::default() };
    for (object, is_exempt) in [(real, true), (copy, false), (debugged, false)] {
        assert_eq!(full.admit(&object).is_ok(), is_exempt);
        let candidate = Candidate { pod: object.into(), usage: 10 };
        assert_eq!(victim(vec![candidate], Signal::NodeInodes).is_none(), is_exempt);
    }
}
