use axum::http::header::RETRY_AFTER;

use super::*;

#[test]
fn applied_entry_ends_the_outage() {
    let (outage, start) = (Outage::default(), Instant::now());
    let fail = |applied_index, second| {
        let arrived = start + Duration::from_secs(second);
        outage.record(applied_index, arrived, arrived + Duration::from_secs(3)).as_secs()
    };
    assert_eq!([fail(7, 0), fail(7, 1), fail(7, 4)], [0, 4, 7]);
    assert_eq!([fail(8, 10), fail(8, 14)], [0, 7]);
    assert_eq!(fail(8, 100), 0, "an idle cluster may have recovered without a write");
}

#[test]
fn long_outage_drops_retry_after() {
    let outage = Outage::default();
    let arrived = Instant::now() - RETRY_WINDOW;
    let respond = |error: StatusError| {
        let response = outage.limit_retries(error.into_response(), arrived, || 1);
        (response.status().as_u16(), response.headers().contains_key(RETRY_AFTER))
    };
    assert_eq!(respond(StatusError::unavailable("no leader")), (503, true));
    assert_eq!(respond(StatusError::unavailable("no leader")), (503, false));
    assert_eq!(respond(StatusError::too_many("busy")), (429, true));
}
