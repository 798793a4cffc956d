use std::time::Duration;

use quorate_proto::peer::ForwardResult;
use tokio::time::{sleep, timeout};

use super::*;

/// A stream to a fake leader that reads `reads` requests. It sleeps for each request's
/// `timeout_ms`, and replies with that value as the index.
fn connected(reads: usize) -> ForwardStream {
    let (requests, incoming) = mpsc::channel(MAX_PENDING_REQUESTS);
    let replies = serve(ReceiverStream::new(incoming).take(reads).map(Ok), |request| async move {
        sleep(Duration::from_millis(request.timeout_ms)).await;
        let result = ForwardResult { index: request.timeout_ms, ..ForwardResult::default() };
        ForwardReply { results: vec![result], ..ForwardReply::default() }
    });
    ForwardStream::new(requests, replies.boxed())
}

async fn call(stream: &ForwardStream, timeout_ms: u64) -> Result<u64, ForwardError> {
    let reply = stream.call(ForwardRequest { timeout_ms, ..ForwardRequest::default() });
    Ok(timeout(Duration::from_secs(60), reply).await.unwrap()?.results[0].index)
}

#[tokio::test(start_paused = true)]
async fn slow_request_does_not_block_others() {
    let stream = connected(usize::MAX);
    let within = |limit, takes| timeout(Duration::from_millis(limit), call(&stream, takes));
    let (given_up, slow, quick) = tokio::join!(within(5, 20), within(900, 500), within(50, 30));
    assert!(given_up.is_err());
    assert_eq!((slow, quick), (Ok(Ok(500)), Ok(Ok(30))));
    assert!(stream.callers.lock().as_ref().unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn graceful_close_reports_unread_requests_not_taken() {
    let stream = connected(1);
    let both = tokio::join!(biased; call(&stream, 100), call(&stream, 10));
    assert_eq!(both, (Ok(100), Err(ForwardError::NotTaken)));
    assert!(!stream.is_open());
}

#[tokio::test(start_paused = true)]
async fn broken_stream_leaves_sent_requests_unknown() {
    for end in [None, Some(Err(Status::unavailable("reset")))] {
        let (requests, mut incoming) = mpsc::channel(MAX_PENDING_REQUESTS);
        let stream = ForwardStream::new(requests, stream::iter(end));
        assert!(matches!(call(&stream, 1).await, Err(ForwardError::Broken(_))));
        assert_eq!(call(&stream, 2).await, Err(ForwardError::NotTaken));
        assert_eq!(incoming.try_recv().unwrap().timeout_ms, 1);
        assert!(incoming.is_empty());
    }
}
