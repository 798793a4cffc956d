use parking_lot::Mutex;
use quorate_objects::Typed as _;
use quorate_objects::own::operation::{BackUp, KIND, Phase, Work};
use quorate_registry::{DeleteOptions, WriteOptions};
use serde_json::{Value, json};

use super::*;
use crate::fake::{Cluster, options};
use crate::manager::ControllerManager;

type Trace = Arc<Mutex<String>>;

/// Leads with the steps A, B and C, of which C commits. Each appends its letter to `trace`, and each
/// undo its small letter. The action `hanging` never returns, and `panicking` panics.
fn lead(cluster: &Cluster, trace: &Trace, hanging: char, panicking: char) -> ControllerManager {
    let action = |letter: char| {
        let trace = Arc::clone(trace);
        move |_: Run| {
            trace.lock().push(letter);
            assert_ne!(letter, panicking);
            async move { if letter == hanging { std::future::pending().await } else { Ok(()) } }
        }
    };
    let steps = vec![
        Step::new("A", action('A')).undo(action('a')),
        Step::new("B", action('B')).undo(action('b')),
        Step::new("C", action('C')).commits(),
    ];
    let mut options = options();
    options.operations.procedures.push((Type::BackUpVolume, steps));
    cluster.lead_with(options)
}

fn manifest(name: &str) -> Value {
    let work = Work::BackUpVolume(BackUp { claim: "data".into(), ..BackUp::default() });
    let mut operation = Operation::new("default", work);
    operation.metadata.name = Some(name.into());
    operation.to_value().unwrap()
}

async fn reaches(cluster: &Cluster, name: &str, phase: Phase) {
    let has = |c: &Cluster| c.get(&KIND, name).unwrap()["status"]["phase"] == json!(phase);
    cluster.until(&format!("{name} is {phase:?}"), has).await;
}

async fn hanging_at(letter: char) -> (Cluster, Trace, ControllerManager) {
    let (cluster, trace) = (Cluster::new(0).await, Trace::default());
    let leader = lead(&cluster, &trace, letter, ' ');
    cluster.create(manifest("one")).await;
    cluster.until("the step runs", |_| trace.lock().ends_with(letter)).await;
    (cluster, trace, leader)
}

#[tokio::test]
async fn a_new_leader_repeats_the_step_and_keeps_the_lock() {
    let (cluster, trace, leader) = hanging_at('B').await;
    cluster.create(manifest("another")).await;
    leader.stop().await.unwrap();
    let _leader = lead(&cluster, &trace, ' ', ' ');
    reaches(&cluster, "another", Phase::Succeeded).await;
    assert_eq!(*trace.lock(), "ABBCABC");
}

#[tokio::test]
async fn a_deleted_operation_is_undone_first() {
    let (cluster, trace, leader) = hanging_at('B').await;
    leader.stop().await.unwrap();
    cluster.delete(&KIND, "one", DeleteOptions::default()).await;
    let _leader = lead(&cluster, &trace, ' ', ' ');
    cluster.until("it is gone", |c| c.get(&KIND, "one").is_none()).await;
    assert_eq!(*trace.lock(), "ABba");
}

#[tokio::test]
async fn cancelling_works_until_the_commit() {
    let (cluster, trace, _leader) = hanging_at('B').await;
    cluster.change(&KIND, "one", |value| value["spec"]["cancel"] = json!(true)).await;
    reaches(&cluster, "one", Phase::Cancelled).await;
    assert_eq!(*trace.lock(), "ABba");

    let (cluster, _, _leader) = hanging_at('C').await;
    let mut value = cluster.get(&KIND, "one").unwrap();
    value["spec"]["cancel"] = json!(true);
    let refused = cluster.registry.update(value, &WriteOptions::default()).await.unwrap_err();
    assert!(refused.to_string().contains("too late"), "{refused}");
}

#[tokio::test]
async fn a_panic_fails_only_its_operation_and_a_new_leader_finishes_the_undo() {
    let (cluster, trace) = (Cluster::new(0).await, Trace::default());
    let leader = lead(&cluster, &trace, 'a', 'B');
    cluster.create(manifest("one")).await;
    cluster.until("it is being undone", |_| trace.lock().ends_with('a')).await;
    leader.stop().await.unwrap();
    let _leader = lead(&cluster, &trace, ' ', ' ');
    reaches(&cluster, "one", Phase::Failed).await;
    assert_eq!(*trace.lock(), "ABbaa");
}

#[tokio::test]
async fn clients_cannot_write_a_status() {
    let cluster = Cluster::new(0).await;
    let client = WriteOptions { user: Some(Arc::default()), ..WriteOptions::default() };
    let mut forged = manifest("one");
    forged["status"] = json!({"phase": "Running", "step": "C", "committed": true});
    let created = cluster.registry.create(forged.clone(), &client).await.unwrap();
    assert_eq!(created.typed::<Operation>().unwrap().status, Status::default());
    let refused = cluster.registry.update_status(forged, &client).await.unwrap_err();
    assert!(refused.to_string().contains("only the masters"), "{refused}");
}
