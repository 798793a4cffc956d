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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_session_ends_and_task_panic_is_fatal() {
    let cluster = crate::tests::cluster_test::Cluster::start(|_| {}).await;
    let (store, fatal) = (cluster.store(0), Fatal::new());
    let (peers, guard) = (Arc::clone(&store.peers), store.guard.clone());
    let factory =
        NetworkFactory { peers, id: 1, corrupt: Arc::default(), guard, fatal: fatal.clone() };
    cluster.put(0, "k", "v").await.unwrap();
    let (id, node) = store.others().remove(0);
    let mut network = factory.network(id, &node, Purpose::Replication);
    let input = Box::pin(stream::unfold((), |()| async { None::<(Request, ())> }));
    let replies = network.stream_append(input, RPCOption::new(TIMEOUT)).await.unwrap();
    assert_eq!(replies.count().await, 0);

    let task = tokio::spawn(async move {
        let _network = network;
        panic!("a bug in replication");
    });
    assert!(task.await.is_err());
    assert!(tokio::time::timeout(TIMEOUT, fatal.wait()).await.unwrap().contains("panicked"));
    cluster.stop().await;
}
