use tokio::time::advance;

use super::*;

#[tokio::test(start_paused = true)]
async fn unknown_keys_cause_one_fetch_per_pause() {
    let (mut fetches, issuer) = (Fetches::default(), Issuer::default());
    assert!(fetches.request() && fetches.begin(&issuer));
    assert!(fetches.request() && !fetches.begin(&issuer), "one at a time");
    fetches.end(None);
    assert!(!fetches.request() && !fetches.begin(&issuer));
    advance(MIN_PAUSE).await;
    assert!(fetches.begin(&issuer), "the refused request is remembered");
    fetches.end(None);
    advance(MIN_PAUSE).await;
    assert!(!fetches.begin(&issuer));
    advance(INTERVAL).await;
    assert!(fetches.begin(&issuer));
}

#[tokio::test(start_paused = true)]
async fn a_failure_is_retried_but_not_waited_for() {
    let (mut fetches, mut issuer) = (Fetches::default(), Issuer::default());
    fetches.end(Some("down".to_owned()));
    assert!(!fetches.begin(&issuer));
    issuer.certificate_authority = Some("corrected".to_owned());
    assert!(fetches.begin(&issuer));
    fetches.end(Some("down".to_owned()));
    advance(MIN_PAUSE).await;
    assert!(fetches.begin(&issuer) && !fetches.request());
}
