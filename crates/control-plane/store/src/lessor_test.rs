use std::sync::Arc;

use super::*;

fn lessor(term: Option<Term>) -> Arc<Lessor> {
    let lessor = Arc::new(Lessor::default());
    lessor.lead(term);
    lessor.change(vec![
        LeaseChange::Granted { id: 1, ttl_seconds: 10 },
        LeaseChange::Granted { id: 2, ttl_seconds: 20 },
    ]);
    lessor
}

/// Spawns the expiry loop and applies successful revocations immediately. Returns a log of the
/// proposals.
fn run(
    lessor: &Arc<Lessor>,
    propose: impl Fn(LeaseId, Term) -> Revocation + Send + Sync + 'static,
) -> Arc<Mutex<Vec<(LeaseId, Term, Instant)>>> {
    let log = Arc::new(Mutex::new(Vec::new()));
    let (lessor, proposed) = (Arc::clone(lessor), Arc::clone(&log));
    tokio::spawn(async move {
        let revoke = |id, term| {
            proposed.lock().push((id, term, Instant::now()));
            let outcome = propose(id, term);
            if outcome == Revocation::Done {
                lessor.change(vec![LeaseChange::Revoked { id }]);
            }
            std::future::ready(outcome)
        };
        lessor.expire(revoke).await;
    });
    log
}

async fn sleep(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

#[tokio::test(start_paused = true)]
async fn lease_expires_exactly_at_ttl() {
    let lessor = lessor(Some(3));
    let begin = Instant::now();
    let log = run(&lessor, |_, _| Revocation::Done);
    sleep(5).await;
    assert_eq!(lessor.renew(1).await, Ok(10));
    assert_eq!(lessor.remaining(1).unwrap().unwrap().1.as_secs(), 10);
    sleep(60).await;
    let ended: Vec<_> =
        log.lock().iter().map(|(id, term, at)| (*id, *term, (*at - begin).as_secs())).collect();
    assert_eq!(ended, [(1, 3, 15), (2, 3, 20)]);
    assert_eq!(lessor.renew(1).await, Ok(0));
    assert_eq!(lessor.remaining(1), Ok(None));
    assert_eq!(lessor.ids(), Vec::<LeaseId>::new());
}

#[tokio::test(start_paused = true)]
async fn new_leader_resets_all_ttls() {
    let lessor = lessor(None);
    let log = run(&lessor, |_, _| Revocation::Done);
    // A follower never expires a lease.
    sleep(100).await;
    assert_eq!((lessor.renew(1).await, lessor.remaining(1)), (Err(NotLeading), Err(NotLeading)));
    lessor.lead(Some(7));
    sleep(9).await;
    // Repeating the same term does not reset the TTLs.
    lessor.lead(Some(7));
    assert_eq!(log.lock().len(), 0);
    sleep(2).await;
    assert_eq!(log.lock().iter().map(|(id, term, _)| (*id, *term)).collect::<Vec<_>>(), [(1, 7)]);
    lessor.lead(None);
    lessor.lead(Some(9));
    sleep(19).await;
    assert_eq!(log.lock().len(), 1);
    sleep(2).await;
    assert_eq!(log.lock().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn renewal_waits_for_in_flight_revocation() {
    let lessor = lessor(Some(1));
    let ours = Arc::clone(&lessor);
    tokio::spawn(async move {
        // A slow revocation.
        ours.expire(|_, _| async {
            sleep(3).await;
            Revocation::Done
        })
        .await;
    });
    sleep(11).await;
    let ours = Arc::clone(&lessor);
    let renewed = tokio::spawn(async move { ours.renew(1).await });
    sleep(1).await;
    assert!(!renewed.is_finished(), "the answer is not known yet");
    lessor.change(vec![LeaseChange::Revoked { id: 1 }]);
    assert_eq!(renewed.await.unwrap(), Ok(0));
}

#[tokio::test(start_paused = true)]
async fn failed_revocation_retries_only_within_term() {
    let lessor = lessor(Some(1));
    let log = run(&lessor, |_, _| Revocation::NotProposed);
    sleep(12).await;
    let tried = log.lock().len();
    assert!(tried > 1, "{tried}");
    // The revocation was never proposed, so the client can still renew.
    assert_eq!(lessor.renew(1).await, Ok(10));
    lessor.lead(None);
    log.lock().clear();
    sleep(60).await;
    assert_eq!(log.lock().len(), 0);
}

/// The revocation may be in the log, and a lease must not be lost after its renewal was
/// acknowledged.
#[tokio::test(start_paused = true)]
async fn unknown_revocation_outcome_blocks_renewal() {
    let lessor = lessor(Some(1));
    let log = run(&lessor, |_, _| Revocation::Unknown);
    sleep(12).await;
    let tried = log.lock().len();
    assert!(tried > 1, "{tried}");
    let renewal = |lessor: Arc<Lessor>| async move {
        tokio::time::timeout(Duration::from_secs(60), lessor.renew(1)).await
    };
    assert!(renewal(Arc::clone(&lessor)).await.is_err(), "renewed in the same term");
    lessor.lead(None);
    lessor.lead(Some(1));
    assert!(renewal(Arc::clone(&lessor)).await.is_err(), "renewed in the same term, led again");
    // In a new term, the old term's revocation is fenced off.
    lessor.lead(Some(2));
    assert_eq!(lessor.renew(1).await, Ok(10));
    // A blocked renewal returns once the revocation is applied.
    sleep(12).await;
    let waiting = tokio::spawn(renewal(Arc::clone(&lessor)));
    sleep(1).await;
    lessor.change(vec![LeaseChange::Revoked { id: 1 }]);
    assert_eq!(waiting.await.unwrap(), Ok(Ok(0)));
}

/// The first attempt may still be applied, even though the retries were never proposed.
#[tokio::test(start_paused = true)]
async fn renewal_stays_blocked_after_failed_retry() {
    let lessor = lessor(Some(1));
    let attempts = std::sync::atomic::AtomicUsize::new(0);
    let first = move || attempts.fetch_add(1, std::sync::atomic::Ordering::Relaxed) == 0;
    let propose = move |_, _| if first() { Revocation::Unknown } else { Revocation::NotProposed };
    let log = run(&lessor, propose);
    sleep(12).await;
    assert!(log.lock().len() > 2, "{:?}", log.lock());
    let renewed = tokio::time::timeout(Duration::from_secs(60), lessor.renew(1)).await;
    assert!(renewed.is_err(), "renewed though it may be revoked at any time");
}

#[tokio::test(start_paused = true)]
async fn mass_expiry_revokes_all_expired_leases() {
    let lessor = lessor(Some(1));
    let many = (10..5010).map(|id| LeaseChange::Granted { id, ttl_seconds: 2 }).collect();
    lessor.change(many);
    let log = run(&lessor, |_, _| Revocation::Done);
    sleep(3).await;
    assert_eq!(log.lock().len(), 5000);
    assert_eq!(lessor.ids(), [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn election_grace_lasts_until_the_next_renewal() {
    let lessor = lessor(None);
    lessor.set_election_grace(Duration::from_secs(1));
    lessor.lead(Some(7));
    assert_eq!(lessor.remaining(1), Ok(Some((10, Duration::from_secs(11)))));
    assert_eq!(lessor.renew(1).await, Ok(10));
    assert_eq!(lessor.remaining(1), Ok(Some((10, Duration::from_secs(10)))));
}
