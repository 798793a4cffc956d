use std::convert::Infallible;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use tokio::sync::oneshot;

use super::*;

/// Returns a body of `chunks` chunks, a count of the chunks produced so far, and a receiver that
/// closes when the permit is dropped.
fn response(chunks: usize) -> (Body, Arc<AtomicUsize>, oneshot::Receiver<()>) {
    let made = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&made);
    let chunks = (0..chunks).map(move |_| {
        counter.fetch_add(1, SeqCst);
        Ok::<_, Infallible>(vec![0; CHUNK_BYTES])
    });
    let (permit, released) = oneshot::channel();
    let response = Response::new(Body::from_stream(futures::stream::iter(chunks)));
    (with_timeout(response, None, permit).into_body(), made, released)
}

#[tokio::test(start_paused = true)]
async fn stalled_reader_times_out_with_bounded_buffering() {
    let (body, made, released) = response(1000);
    timeout(2 * STALL_TIMEOUT, released).await.unwrap().unwrap_err();
    assert_eq!(made.load(SeqCst), 2);
    assert!(body.collect().await.is_err(), "a truncated list must not look complete");
}

#[tokio::test(start_paused = true)]
async fn slow_reader_is_served_until_total_timeout() {
    for (chunks, complete) in [(10, true), (1000, false)] {
        let (mut body, _, released) = response(chunks);
        let mut read = 0;
        while let Some(Ok(_)) = body.frame().await {
            read += 1;
            tokio::time::sleep(STALL_TIMEOUT / 2).await;
        }
        assert_eq!(read == chunks, complete);
        drop(body);
        released.await.unwrap_err();
    }
}
