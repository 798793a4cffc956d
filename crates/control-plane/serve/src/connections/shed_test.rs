use quorate_registry::{Registry, RegistryOptions};
use quorate_store::MemoryStore;
use tokio::time::sleep;

use super::*;
use crate::faulty_store::FaultyStore;

const LONG: Duration = Duration::from_secs(10);

#[tokio::test(start_paused = true)]
async fn sheds_clients_once_and_only_for_a_better_master() {
    let (store, shutdown) = (FaultyStore::new(MemoryStore::new()), CancellationToken::new());
    let registry = Registry::start(store.clone(), RegistryOptions::default(), shutdown.clone());
    let signals = CloseSignals { shutdown, leader: registry.leader_contact() };
    let connect = |path: &str| {
        let shedder = Shedder::new(&signals);
        shedder.note_request(path);
        tokio::spawn(async move { shedder.shed().await })
    };
    let (client, agent) = (connect("/api/v1/pods"), connect("/quorate.v1.Nodes/Session"));
    let partition = async |duration: Duration, leader_elsewhere: bool| {
        store.cut_off.store(false, Relaxed);
        sleep(LONG).await;
        assert_eq!(*signals.leader.borrow(), LeaderContact::Reached);
        store.leader_elsewhere.store(leader_elsewhere, Relaxed);
        store.cut_off.store(true, Relaxed);
        sleep(duration).await;
    };

    partition(Duration::from_secs(1), true).await;
    partition(LONG, false).await;
    assert_eq!(*signals.leader.borrow(), LeaderContact::Lost);
    assert!(!client.is_finished(), "a stall and a lost quorum close nothing");

    partition(Duration::from_secs(3), true).await;
    assert!(client.is_finished());
    let returned = connect("/api/v1/pods");
    sleep(LONG).await;
    assert!(!returned.is_finished() && !agent.is_finished());
}
