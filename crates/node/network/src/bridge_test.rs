use quorate_runtime::hollow::Hollow;

use super::*;

#[tokio::test(start_paused = true)]
async fn a_missing_cidr_is_reported_until_one_arrives() {
    let cidr = watch::Sender::new(None);
    let (sender, mut state) = watch::channel(NetworkState::NotReady(String::new()));
    let runtime = Arc::new(Hollow::new(Arc::default()));
    maintain(runtime, cidr.subscribe(), sender, CancellationToken::new());
    for expected in [NetworkState::NotReady(NO_CIDR.to_owned()), NetworkState::Ready] {
        tokio::time::timeout(RESYNC_INTERVAL, state.changed()).await.unwrap().unwrap();
        assert_eq!(*state.borrow_and_update(), expected);
        cidr.send_replace(Some("10.144.0.0/24".to_owned()));
    }
}
