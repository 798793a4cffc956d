use super::*;
use crate::pods::fake::Fake;

#[tokio::test(start_paused = true)]
async fn reports_runtime_hang_and_recovery() {
    let fake = Arc::new(Fake::default());
    let (sender, mut heard) = mpsc::channel(64);
    let cancel = CancellationToken::new();
    events(fake.clone(), Arc::new(PodCgroups::disabled()), sender, cancel.clone());
    let mut next = async || {
        let event = tokio::time::timeout(Duration::from_secs(60), heard.recv()).await;
        event.expect("nothing is told").unwrap()
    };
    assert!(matches!(next().await, InternalEvent::Runtime(None)));
    assert!(matches!(next().await, InternalEvent::Resync));
    assert!(matches!(next().await, InternalEvent::RuntimeVersion(_)));
    fake.state.lock().hangs = true;
    let InternalEvent::Runtime(Some(trouble)) = next().await else { panic!("no trouble") };
    assert!(trouble.contains("in time"), "{trouble}");
    // The error is repeated for as long as the runtime hangs.
    assert!(matches!(next().await, InternalEvent::Runtime(Some(_))));
    fake.state.lock().hangs = false;
    loop {
        match next().await {
            InternalEvent::Runtime(Some(_)) => {}
            InternalEvent::Runtime(None) => break,
            _ => panic!("told of something else first"),
        }
    }
    assert!(matches!(next().await, InternalEvent::Resync), "what happened meanwhile is looked for");
    cancel.cancel();
}
