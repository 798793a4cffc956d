use std::sync::atomic::{AtomicUsize, Ordering};

use hickory_proto::op::{Message, Query};
use hickory_proto::rr::rdata::A;
use hickory_proto::rr::{Name, RData, Record, RecordType};
use tempfile::TempDir;

use super::super::health::PROBE_INTERVAL;
use super::*;

const REAL: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 7);

fn query(name: &str) -> Vec<u8> {
    let mut message = Message::query();
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), RecordType::A));
    message.to_vec().unwrap()
}

fn respond(query: &[u8], address: Ipv4Addr) -> Vec<u8> {
    let request = Message::from_vec(query).unwrap();
    let mut response = Message::response(request.metadata.id, request.metadata.op_code);
    let name = request.queries[0].name().clone();
    response.add_answer(Record::from_rdata(name, 60, RData::A(A(address))));
    response.queries.clone_from(&request.queries);
    response.to_vec().unwrap()
}

/// Mock server that drops the first `ignored` queries, then answers with `address`. Returns a
/// counter of all queries.
fn serve(socket: UdpSocket, address: Ipv4Addr, ignored: usize) -> Arc<AtomicUsize> {
    let count = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&count);
    tokio::spawn(async move {
        let mut buffer = vec![0; 512];
        while let Ok((length, from)) = socket.recv_from(&mut buffer).await {
            if counter.fetch_add(1, Ordering::Relaxed) >= ignored {
                socket.send_to(&respond(&buffer[..length], address), from).await.unwrap();
            }
        }
    });
    count
}

/// A forwarder to two sockets at 127.53.`net`.1 and .2. The second is also the only uplink.
async fn fixture(net: u8) -> (TempDir, Upstream, UdpSocket, UdpSocket) {
    let [a, b] = [1, 2].map(|host| Ipv4Addr::new(127, 53, net, host));
    let first = UdpSocket::bind((a, 0)).await.unwrap();
    let port = first.local_addr().unwrap().port();
    let second = UdpSocket::bind((b, port)).await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let (config, uplinks) = (dir.path().join("resolv.conf"), dir.path().join("uplinks"));
    std::fs::write(&config, format!("nameserver {a}\nnameserver {b}\n")).unwrap();
    std::fs::write(&uplinks, format!("nameserver {b}\n")).unwrap();
    let upstream =
        Upstream { uplinks, ..Upstream::new(config, port, Ipv4Addr::UNSPECIFIED.into()) };
    (dir, upstream, first, second)
}

async fn resolve(upstream: &Upstream, name: &str) -> Vec<RData> {
    let query = query(name);
    let response = upstream.forward(&query, Transport::Udp).await.unwrap();
    assert_eq!(response[..2], query[..2]);
    Message::from_vec(&response).unwrap().answers.iter().map(|r| r.data.clone()).collect()
}

#[tokio::test]
async fn skips_unresponsive_server_until_it_recovers() {
    let (_dir, upstream, first, second) = fixture(1).await;
    let preferred = Ipv4Addr::new(192, 0, 2, 1);
    serve(first, preferred, 1);
    serve(second, REAL, 0);
    for name in ["a.example.", "b.example."] {
        assert_eq!(resolve(&upstream, name).await, [RData::A(A(REAL))]);
    }
    for number in 0..100 {
        tokio::time::sleep(PROBE_INTERVAL / 10).await;
        if resolve(&upstream, &format!("n{number}.example.")).await == [RData::A(A(preferred))] {
            return;
        }
    }
    panic!("the first server was not tried again");
}

#[tokio::test]
async fn repeated_query_hits_cache() {
    let (_dir, upstream, first, _second) = fixture(2).await;
    let count = serve(first, REAL, 0);
    for _ in 0..3 {
        assert_eq!(resolve(&upstream, "a.example.").await, [RData::A(A(REAL))]);
    }
    assert_eq!(count.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn filters_loopback_answer_for_node_name() {
    let (_dir, upstream, stub, uplink) = fixture(3).await;
    serve(stub, Ipv4Addr::new(127, 0, 1, 1), 0);
    serve(uplink, REAL, 0);
    assert_eq!(resolve(&upstream, "node.").await, [RData::A(A(REAL))]);
    std::fs::remove_file(&upstream.uplinks).unwrap();
    assert!(resolve(&upstream, "node.example.").await.is_empty());
}

#[test]
fn keeps_unrelated_loopback_answers() {
    for (name, removed) in [("Node.lan.", true), ("localhost.", false), ("4.bl.example.", false)] {
        let response = respond(&query(name), Ipv4Addr::new(127, 0, 0, 2));
        let stripped = loopback::without_node(&response, || "node\n".to_owned());
        assert_eq!(stripped.is_some(), removed, "{name}");
    }
}

#[test]
fn parses_scoped_ipv6_server_address() {
    let scoped: SocketAddr = "[fe80::1%1]:53".parse().unwrap();
    assert_eq!(parse_server("fe80::1%1", 53), Some(scoped));
    assert_eq!(parse_server("fe80::1%lo", 53), Some(scoped));
    assert_eq!(parse_server("fe80::1%absent0", 53), None);
}
