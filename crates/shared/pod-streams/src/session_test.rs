use std::convert::Infallible;

use super::*;

type Input = mpsc::Sender<Result<Bytes, Infallible>>;

fn session() -> (Session, Input, mpsc::Receiver<Bytes>) {
    let (input, receiver) = mpsc::channel(64);
    let (sender, output) = mpsc::channel(64);
    let input_stream = Box::pin(futures::stream::unfold(receiver, |mut receiver| async {
        receiver.recv().await.map(|item| (item, receiver))
    }));
    let sink = Box::pin(futures::sink::unfold(sender, |sender, frame: Bytes| async {
        sender.send(frame).await.map(|()| sender)
    }));
    (Session::start(input_stream, sink), input, output)
}

/// A client's first stream.
fn open(headers: &[(&str, &str)]) -> Bytes {
    spdy::tests::open(&mut spdy::tests::client(), 1, headers, false)
}

#[tokio::test]
async fn pings_are_answered_and_data_finds_its_stream() {
    let (mut session, input, mut output) = session();
    input.send(Ok(spdy::ping(7))).await.unwrap();
    assert_eq!(output.recv().await.unwrap(), spdy::ping(7));
    input.send(Ok(open(&[("streamType", "data")]))).await.unwrap();
    input.send(Ok(spdy::data(1, b"to", false))).await.unwrap();
    input.send(Ok(spdy::data(9, b"nobody", false))).await.unwrap();
    input.send(Ok(spdy::data(1, b"", true))).await.unwrap();
    let mut stream = session.accept().await.unwrap();
    assert_eq!((stream.header("streamtype"), stream.header("port")), ("data", ""));
    assert_eq!(stream.data.recv().await.unwrap(), "to");
    assert!(stream.data.recv().await.is_none());
    output.recv().await.unwrap(); // the reply
    stream.writer.send(b"back").await;
    stream.writer.finish().await;
    assert_eq!(output.recv().await.unwrap(), spdy::data(1, b"back", false));
    drop(stream);
    session.finish().await;
    assert_eq!(output.recv().await.unwrap(), spdy::data(1, b"", true));
    assert!(output.recv().await.is_none());
}

#[tokio::test]
async fn streams_that_their_client_ends_at_once_count_too() {
    let (mut session, input, mut output) = session();
    // Task "client": reads what comes, until the session is over.
    tokio::spawn(async move { while output.recv().await.is_some() {} });
    let mut deflate = spdy::tests::client();
    let mut kept = Vec::new();
    for number in 0..=MAX_STREAMS {
        let stream = 2 * u32::try_from(number).unwrap() + 1;
        let open = spdy::tests::open(&mut deflate, stream, &[], true);
        input.send(Ok(open)).await.unwrap();
        kept.extend(session.accept().await);
    }
    assert_eq!(kept.len(), MAX_STREAMS);
}

#[tokio::test]
async fn a_stream_that_is_reset_is_over_also_when_its_client_has_said_all() {
    let (mut session, input, _output) = session();
    input.send(Ok(open(&[]))).await.unwrap();
    input.send(Ok(spdy::data(1, b"", true))).await.unwrap();
    let mut stream = session.accept().await.unwrap();
    assert!(stream.data.recv().await.is_none());
    assert!(!stream.over.is_cancelled(), "it may still be answered");
    input.send(Ok(spdy::reset(1))).await.unwrap();
    stream.over.cancelled().await;
}

/// The clock stands still unless everybody waits.
#[tokio::test(start_paused = true)]
async fn a_client_that_has_gone_is_noticed_though_nobody_takes_what_it_sent() {
    let (mut session, input, output) = session();
    input.send(Ok(open(&[]))).await.unwrap();
    let _stdin = session.accept().await.unwrap();
    for _ in 0..CHUNK_BUFFER + 2 {
        input.send(Ok(spdy::data(1, b"x", false))).await.unwrap();
    }
    drop((input, output));
    let next = tokio::time::timeout(10 * PING_INTERVAL, session.accept()).await;
    assert!(next.expect("it is noticed").is_none());
}

#[tokio::test(start_paused = true)]
async fn what_waits_to_be_read_has_a_limit() {
    let (mut session, input, mut output) = session();
    input.send(Ok(open(&[]))).await.unwrap();
    let mut stream = session.accept().await.unwrap();
    output.recv().await.unwrap(); // the reply
    let piece = vec![0; 1 << 20];
    for _ in 0..=MAX_BUFFERED_BYTES / piece.len() {
        input.send(Ok(spdy::data(1, &piece, false))).await.unwrap();
    }
    input.send(Ok(spdy::ping(7))).await.unwrap();
    assert!(
        tokio::time::timeout(PING_INTERVAL / 2, output.recv()).await.is_err(),
        "it is not read yet"
    );
    stream.data.recv().await.unwrap();
    assert_eq!(output.recv().await.unwrap(), spdy::ping(7));
}

#[tokio::test]
async fn nonsense_ends_the_session() {
    let (mut session, input, _output) = session();
    input.send(Ok(Bytes::from_static(b"GET / HTTP/1.1\r\n\r\n"))).await.unwrap();
    assert!(session.accept().await.is_none());
}
