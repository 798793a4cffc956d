#![allow(clippy::unwrap_used)]

use futures::stream;
use prost::Message as _;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpListener;

use super::*;
use crate::raft::timers::Timers;
use crate::raft::types::MemberInfo;

const TIMEOUT: Duration = Duration::from_secs(20);

fn heartbeat() -> Request {
    Request {
        // A distinctive term, to search for in the bytes sent.
        vote: Vote::new_committed(0x1234_5678_9abc, 1),
        prev_log_id: None,
        leader_commit: None,
        entries: Vec::new(),
    }
}

/// Followers must receive heartbeats even on a machine so busy that their responses time out.
#[tokio::test]
async fn first_heartbeat_does_not_wait_for_response() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let peer_url = format!("http://{}", listener.local_addr().unwrap());
    let info = MemberNode::new(MemberInfo { name: "m2".into(), peer_url, ..MemberInfo::default() });
    let peers = Peers::new("test", None, Timers::new(Duration::from_secs(1))).unwrap();
    let guard = VoteGuard::new(tokio::sync::watch::channel(None).1, false);
    let factory =
        NetworkFactory { peers, id: 1, corrupt: Arc::default(), guard, fatal: Fatal::new() };
    let mut network = factory.network(2, &info, Purpose::Heartbeat);
    // A peer that reads everything and never responds.
    let hear = async {
        let (mut connection, _) = listener.accept().await.unwrap();
        let message = codec::append_request_to(heartbeat()).encode_to_vec();
        let mut heard = Vec::new();
        while !heard.windows(message.len()).any(|part| part == message) {
            assert!(connection.read_buf(&mut heard).await.unwrap() > 0, "it was given up");
        }
        // Keep the connection open until the sender has timed out.
        connection
    };
    let input = stream::once(std::future::ready(heartbeat()));
    let send = network.stream_append(input, RPCOption::new(Duration::from_secs(2)));
    let both = async { tokio::join!(hear, send) };
    let (_connection, sent) = tokio::time::timeout(TIMEOUT, both).await.unwrap();
    assert!(sent.is_err(), "nobody has answered");
}
