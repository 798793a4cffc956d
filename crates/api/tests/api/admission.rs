//! Tests of node agent admission: versions, and one machine per node name.

use std::time::Duration;

use quorate_client::v1::agent_message::Message as ToMaster;
use quorate_client::v1::master_message::Message as FromMaster;
use quorate_client::{ClientError, Code, v1};
use quorate_objects::kinds;
use quorate_registry::{Consistency, DeleteOptions};
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use crate::agent::{NodeSession, register};
use crate::master::{Master, pod, soon};
use crate::nodes::assignments;

const ADDRESS: &str = "192.0.2.1";
const OTHER_ADDRESS: &str = "192.0.2.2";

/// The registration of an agent for node n1.
fn agent(id: &str, boot: &str, address: &str) -> v1::Register {
    let node = json!({"status": {
        "addresses": [{"type": "InternalIP", "address": address}], "nodeInfo": {"bootID": boot},
    }});
    let identity = v1::AgentIdentity { id: id.into(), directory: "1:1".into(), duplicate: false };
    v1::Register { identity: Some(identity), ..register("n1", &node) }
}

fn of_release(release: &str) -> v1::Register {
    let info = json!({"kubeletVersion": format!("quorate-{release}")});
    register("n1", &json!({"status": {"nodeInfo": info}}))
}

/// Opens a session, and waits for its first assignments.
async fn run(master: &Master, register: v1::Register) -> NodeSession {
    let mut session = NodeSession::open(master, register).await.unwrap();
    assignments(&mut session).await;
    session
}

/// Sends heartbeats until the master ends the session.
fn keep_alive(mut session: NodeSession) -> JoinHandle<()> {
    tokio::spawn(async move {
        while session.send(ToMaster::Heartbeat(v1::Heartbeat::default())).await.is_ok() {
            let next = tokio::time::timeout(Duration::from_millis(50), session.next()).await;
            if matches!(next, Ok(Err(_))) {
                return;
            }
        }
    })
}

async fn refused(master: &Master, register: v1::Register) -> ClientError {
    NodeSession::open(master, register).await.err().expect("the agent was admitted")
}

async fn node(master: &Master) -> Value {
    master.registry.get(&kinds::NODE, "", "n1", Consistency::Linearizable).await.unwrap().value()
}

#[tokio::test]
async fn negotiates_newest_common_protocol_version() {
    let master = Master::start().await;
    let speaks = |protocol_min, protocol_max| v1::Register {
        protocol_min,
        protocol_max,
        ..agent("id", "boot", ADDRESS)
    };
    for (min, max) in [(1, 2), (2, 7)] {
        assert_eq!(run(&master, speaks(min, max)).await.welcome.protocol, 2);
    }
    let error = refused(&master, speaks(3, 4)).await;
    assert_eq!(error.code, Code::Unimplemented, "{error:?}");
    assert!(error.message.contains("versions 3 to 4, this master 2"), "{error}");
}

#[tokio::test]
async fn node_version_tracks_agent_upgrade_and_rollback() {
    let master = Master::start().await;
    for release in ["0.4.0", "0.5.0", "0.4.0"] {
        let _session = run(&master, of_release(release)).await;
        let info = &node(&master).await["status"]["nodeInfo"];
        assert_eq!(info["kubeletVersion"], format!("quorate-{release}"));
    }
}

/// Reads a session to its end, which must come before any assignments.
async fn end_without_assignments(session: &mut NodeSession) -> ClientError {
    loop {
        match soon("the refusal", session.next()).await {
            Ok(message) => assert!(!matches!(message, FromMaster::Assignments(_))),
            Err(error) => return error,
        }
    }
}

#[tokio::test]
async fn old_agent_is_refused_but_counts_as_alive() {
    let master = Master::start().await;
    master.add(pod("p", Some("n1"))).await;
    let old = || of_release("0.3.0");
    let mut first = NodeSession::open(&master, old()).await.unwrap();
    let error = end_without_assignments(&mut first).await;
    assert_eq!((error.code, error.reason.as_str()), (Code::Unimplemented, "AgentTooOld"));
    assert_eq!(node(&master).await["status"]["nodeInfo"]["kubeletVersion"], "quorate-0.3.0");

    // Until the refusal is due again, the leader keeps the session, but opens no stream on it.
    let mut second = NodeSession::open(&master, old()).await.unwrap();
    let logs = master.client().logs("default", "p", v1::LogOptions::default()).await;
    assert_eq!(logs.err().unwrap().reason, "AgentTooOld");
    master.store.step_down();
    assert_eq!(end_without_assignments(&mut second).await.reason, "AgentTooOld");

    let heartbeats = master.registry.heartbeats();
    heartbeats.remove("n1");
    assert_eq!(refused(&master, old()).await.reason, "AgentTooOld", "a follower has no session");
    assert!(heartbeats.last("n1").is_some());
}

#[tokio::test]
async fn cloned_agent_is_rejected_with_event() {
    let master = Master::start().await;
    let first = keep_alive(run(&master, agent("id", "boot", ADDRESS)).await);
    let before = node(&master).await;
    let clone = v1::Register { incarnation: 9, ..agent("id", "other boot", ADDRESS) };
    let error = refused(&master, clone).await;
    assert_eq!((error.code, error.reason.as_str()), (Code::AlreadyExists, "DuplicateNode"));
    assert!(error.message.contains("quorate delete node n1"), "{error}");
    let event = async {
        loop {
            match master.registry.cache().list(&kinds::EVENT, None).first() {
                Some(event) => return event.value(),
                None => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
    };
    let event = soon("an event", event).await;
    assert_eq!([&event["type"], &event["reason"]], ["Warning", "DuplicateNode"]);
    assert_eq!(event["involvedObject"]["name"], "n1");
    assert!(!first.is_finished(), "the first agent was displaced");
    assert_eq!(node(&master).await, before);
}

#[tokio::test]
async fn node_name_stays_reserved_until_node_deletion() {
    let master = Master::start().await;
    drop(run(&master, agent("id", "boot", ADDRESS)).await);
    let other = Master::on(master.store.clone()).await;
    master.store.set_term(7);
    let second = agent("second", "other boot", OTHER_ADDRESS);
    let mut clone = agent("id", "other boot", ADDRESS);
    clone.identity.as_mut().unwrap().duplicate = true;
    for register in [second.clone(), clone] {
        assert_eq!(refused(&other, register).await.reason, "DuplicateNode");
    }
    master.registry.delete(&kinds::NODE, "", "n1", &DeleteOptions::default()).await.unwrap();
    drop(run(&other, second).await);
    assert_eq!(refused(&master, agent("id", "boot", ADDRESS)).await.reason, "DuplicateNode");
}

#[tokio::test]
async fn node_name_survives_reboot_move_and_restore() {
    let check = async |(id, address)| {
        let master = Master::start().await;
        // Simulates a power cut: the master still holds the old session.
        let before = v1::Register { incarnation: 9, ..agent("id", "boot", ADDRESS) };
        let _stale = run(&master, before).await;
        let _session = run(&master, agent(id, "next boot", address)).await;
        let node = node(&master).await;
        let claim = node["metadata"]["annotations"]["quorate.dev/agent"].as_str().unwrap();
        assert!(claim.contains("next boot") && claim.contains(address), "{claim}");
    };
    let cases = [("id", ADDRESS), ("id", OTHER_ADDRESS), ("new data directory", ADDRESS)];
    futures::future::join_all(cases.map(check)).await;
}

#[tokio::test]
async fn only_one_concurrent_registration_gets_assignments() {
    let one = Master::start().await;
    let two = Master::on(one.store.clone()).await;
    let assigned = async |master, register| {
        let Ok(mut session) = NodeSession::open(master, register).await else { return false };
        while let Ok(message) = soon("a decision", session.next()).await {
            if matches!(message, FromMaster::Assignments(_)) {
                return true;
            }
        }
        false
    };
    let (first, second) = tokio::join!(
        assigned(&one, agent("first", "boot", ADDRESS)),
        assigned(&two, agent("second", "other boot", OTHER_ADDRESS)),
    );
    assert_ne!(first, second);
}
