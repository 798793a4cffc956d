use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::io::{DuplexStream, copy, duplex, split};

use super::*;

const TEST_TIMEOUT: Duration = Duration::from_secs(60);

fn end() -> (mpsc::Sender<Bytes>, Resumable<Bytes, Bytes>, mpsc::Receiver<Bytes>) {
    let ((sender, outgoing), (incoming, receiver)) = (mpsc::channel(1), mpsc::channel(1));
    (sender, Resumable::new(outgoing, incoming), receiver)
}

/// A link that breaks after `bytes` in either direction, and loses what is in flight.
fn breaking_link(bytes: u64) -> (DuplexStream, DuplexStream) {
    let ((left, a), (right, b)) = (duplex(4096), duplex(4096));
    tokio::spawn(async move {
        let ((from_a, mut to_a), (from_b, mut to_b)) = (split(a), split(b));
        let (mut from_a, mut from_b) = (from_a.take(bytes), from_b.take(bytes));
        tokio::select! {
            _ = copy(&mut from_a, &mut to_b) => {}
            _ = copy(&mut from_b, &mut to_a) => {}
        }
    });
    (left, right)
}

#[tokio::test]
async fn messages_survive_broken_links() {
    let message = |n: usize| Bytes::from(n.to_be_bytes().repeat(n * 37 % 4000));
    let ((input, mut proxy, mut output), (reply, mut agent, mut request)) = (end(), end());
    let (mut rng, mut links) = (StdRng::seed_from_u64(1), 0);
    let transport = async {
        loop {
            links += 1;
            let (left, right) = breaking_link(rng.random_range(1..1_000_000));
            if tokio::join!(proxy.run(left), agent.run(right)).0.is_ok() {
                break proxy.finish(None).await;
            }
        }
    };
    let echo = async move {
        for _ in 0..1000 {
            reply.send(request.recv().await.unwrap()).await.unwrap();
        }
        request
    };
    let client = async move {
        let write = async {
            for n in 0..1000 {
                input.send(message(n)).await.unwrap();
            }
        };
        let read = async {
            for n in 0..1000 {
                assert!(output.recv().await == Some(message(n)), "message {n}");
            }
            assert_eq!(output.recv().await, None);
        };
        tokio::join!(write, read);
    };
    timeout(TEST_TIMEOUT, async { tokio::join!(transport, echo, client) }).await.unwrap();
    assert!(links > 10, "{links}");
}

#[tokio::test]
async fn close_overtakes_a_full_window() {
    let ((input, mut proxy, output), (_reply, mut agent, _unread)) = (end(), end());
    let client = async {
        for _ in 0..=WINDOW_BYTES / 65_536 {
            input.send(vec![0; 65_536].into()).await.unwrap();
        }
        drop(output);
    };
    let (left, right) = duplex(4096);
    let all = async { tokio::join!(proxy.run(left), agent.run(right), client) };
    assert!(matches!(timeout(TEST_TIMEOUT, all).await.unwrap(), (Ok(()), Ok(()), ())));
    assert!(agent.inbox_bytes > WINDOW_BYTES / 2);
}

#[tokio::test]
async fn an_abort_follows_a_torn_frame_and_waits_for_no_consumer() {
    let mut written = BytesMut::from(&[1_u8][..]);
    for sequence in 1..=4 {
        Frame { sequence, message: Some(Bytes::new()), ..Frame::default() }.write(&mut written);
    }
    written.truncate(written.len() - 1);
    let mut items: Vec<Bytes> = whole_frames(io::Cursor::new(written)).collect().await;
    items.push(abort_frame());
    let ((mut master, mut link), (_reply, mut agent, _unread)) = (duplex(4096), end());
    master.write_all(&items.concat()).await.unwrap();
    offer(&mut link, 7).await.unwrap();
    timeout(TEST_TIMEOUT, agent.run(link)).await.unwrap().unwrap();
    assert_eq!(agent.received, 3);
    timeout(TEST_TIMEOUT, agent.finish(None)).await.unwrap();
}

#[test]
fn the_window_is_enforced() {
    let (_reply, mut agent, _unread) = end();
    let frame = |sequence| Frame { sequence, message: Some(Bytes::new()), ..Frame::default() };
    assert!(agent.receive(frame(2).encode_to_vec().into()).is_err());
    let accepted =
        (1..1_000_000).take_while(|n| agent.receive(frame(*n).encode_to_vec().into()).is_ok());
    assert_eq!(accepted.count(), WINDOW_BYTES / OVERHEAD_BYTES);
}

#[tokio::test]
async fn a_restarted_agent_is_not_confirmed() {
    let mut pinned = None;
    for (instance, expected) in [(7, true), (7, true), (8, false)] {
        let ((mut left, mut right), pinned) = (duplex(64), &mut pinned);
        let confirmed = async move { confirm(&mut left, pinned).await };
        let (offered, confirmed) = tokio::join!(offer(&mut right, instance), confirmed);
        assert_eq!((offered.is_ok(), confirmed.is_ok()), (expected, expected));
    }
}
