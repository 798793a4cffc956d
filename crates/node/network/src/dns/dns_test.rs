use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::rdata::{A, CNAME, PTR, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::time::timeout;

use super::files::ZoneFile;
use super::listener::{Resolver, bind, serve};
use super::query::MAX_CNAME_CHAIN;
use super::records::Records;
use super::upstream::{
    MAX_UPSTREAM_QUERIES, Upstream, ask_tcp, ask_udp, read_message, write_message,
};
use super::*;

const TEST_TIMEOUT: Duration = Duration::from_secs(20);
const WEB: &str = "web.default.svc.cluster.local.";

fn write_zone(dir: &TempDir, records: &Records) {
    replace(&dir.path().join(files::ZONE), &serde_json::to_vec(records).unwrap()).unwrap();
}

/// Serves the sample zone to 127.0.0.0/24, and forwards to a port on loopback, if one is given.
fn resolver(upstream: Option<u16>) -> (TempDir, Arc<Resolver>) {
    let dir = tempfile::tempdir().unwrap();
    let config = dir.path().join("resolv.conf");
    std::fs::write(&config, if upstream.is_some() { "nameserver 127.0.0.1\n" } else { "" })
        .unwrap();
    write_zone(&dir, &zone::tests::sample());
    let resolver = Resolver {
        zone: Mutex::new(ZoneFile::open(dir.path().join(files::ZONE)).unwrap()),
        upstream: Upstream::new(config, upstream.unwrap_or(0), Ipv4Addr::UNSPECIFIED.into()),
        pod_cidr: "127.0.0.0/24".parse().unwrap(),
        local: Mutex::default(),
    };
    (dir, Arc::new(resolver))
}

fn question(name: &str, kind: RecordType) -> Vec<u8> {
    let mut message = Message::query();
    message.metadata.id = 7;
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
    message.to_vec().unwrap()
}

async fn answer(resolver: &Resolver, query: &[u8], transport: Transport) -> Option<Vec<u8>> {
    resolver.answer(query, Ipv4Addr::LOCALHOST, transport).await
}

async fn ask(resolver: &Resolver, name: &str, kind: RecordType) -> Message {
    let response = answer(resolver, &question(name, kind), Transport::Udp).await;
    Message::from_vec(&response.unwrap()).unwrap()
}

/// Starts an upstream server that responds with `code`, and returns its port.
async fn mock_upstream(code: ResponseCode) -> u16 {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let port = socket.local_addr().unwrap().port();
    tokio::spawn(async move {
        let mut buffer = vec![0; MAX_MESSAGE_BYTES];
        loop {
            let (length, from) = socket.recv_from(&mut buffer).await.unwrap();
            let request = Message::from_vec(&buffer[..length]).unwrap();
            let query = request.queries[0].clone();
            let mut response = Message::response(request.metadata.id, request.metadata.op_code);
            response.metadata.response_code = code;
            if code == ResponseCode::NoError && query.query_type() == RecordType::A {
                let address = RData::A(A(Ipv4Addr::new(192, 0, 2, 7)));
                response.add_answer(Record::from_rdata(query.name().clone(), 60, address));
            }
            response.add_query(query);
            socket.send_to(&response.to_vec().unwrap(), from).await.unwrap();
        }
    });
    port
}

/// Each test has its own loopback address, because with `SO_REUSEPORT` two could share a port.
fn sockets(host: u8) -> (SocketAddr, (UdpSocket, TcpListener)) {
    let address = SocketAddr::from(([127, 0, 0, host], 0));
    let sockets = (0..100).find_map(|_| bind(address).ok()).unwrap();
    (sockets.0.local_addr().unwrap(), sockets)
}

#[tokio::test]
async fn answers_every_record_type() {
    let (_dir, resolver) = resolver(None);
    let web = RData::A(A(Ipv4Addr::new(10, 1, 0, 5)));
    let found = ask(&resolver, WEB, RecordType::A).await;
    assert_eq!((found.metadata.id, found.metadata.response_code), (7, ResponseCode::NoError));
    assert_eq!(found.answers[0].data, web);
    let ports = ask(&resolver, &format!("_http._tcp.{WEB}"), RecordType::SRV).await;
    assert_eq!((ports.answers.len(), &ports.additionals[0].data), (1, &web));
    let reverse = ask(&resolver, "5.0.1.10.in-addr.arpa.", RecordType::PTR).await;
    assert_eq!(reverse.answers[0].data, RData::PTR(PTR(Name::from_ascii(WEB).unwrap())));
    let version = ask(&resolver, "dns-version.cluster.local.", RecordType::TXT).await;
    assert_eq!(version.answers[0].data, RData::TXT(TXT::try_from("1.1.0".to_owned()).unwrap()));
    assert_eq!(ask(&resolver, "cluster.local.", RecordType::SOA).await.answers.len(), 1);
    assert_eq!(answer(&resolver, b"nonsense", Transport::Udp).await, None);
    assert_eq!(answer(&resolver, &found.to_vec().unwrap(), Transport::Udp).await, None);
}

#[tokio::test]
async fn negative_answers_carry_the_soa_record() {
    let (_dir, resolver) = resolver(None);
    for (name, kind, code, apex) in [
        (WEB, RecordType::AAAA, ResponseCode::NoError, "cluster.local."),
        ("x.default.svc.cluster.local.", RecordType::A, ResponseCode::NXDomain, "cluster.local."),
        ("77.0.2.10.in-addr.arpa.", RecordType::PTR, ResponseCode::NXDomain, "in-addr.arpa."),
    ] {
        let found = ask(&resolver, name, kind).await;
        assert_eq!((found.metadata.response_code, found.answers.len()), (code, 0), "{name}");
        assert_eq!(found.authorities[0].name.to_ascii(), apex);
        assert!(matches!(found.authorities[0].data, RData::SOA(_)));
    }
}

#[tokio::test]
async fn truncates_large_response_only_over_udp() {
    let (_dir, resolver) = resolver(None);
    let query = question("many.default.svc.cluster.local.", RecordType::A);
    let udp = answer(&resolver, &query, Transport::Udp).await.unwrap();
    assert!(udp.len() <= 512);
    let udp = Message::from_vec(&udp).unwrap();
    assert!(udp.metadata.truncation && udp.answers.len() > 10, "{udp:?}");
    let tcp = Message::from_vec(&answer(&resolver, &query, Transport::Tcp).await.unwrap()).unwrap();
    assert_eq!((tcp.metadata.truncation, tcp.answers.len()), (false, 200));
}

#[tokio::test]
async fn external_name_includes_target_addresses() {
    let (_dir, resolver) = resolver(Some(mock_upstream(ResponseCode::NoError).await));
    let out = "out.default.svc.cluster.local.";
    let found = ask(&resolver, out, RecordType::A).await;
    assert_eq!((found.metadata.id, found.metadata.response_code), (7, ResponseCode::NoError));
    let target = Name::from_ascii("example.org.").unwrap();
    assert_eq!(found.answers[0].data, RData::CNAME(CNAME(target)));
    assert_eq!(found.answers[1].data, RData::A(A(Ipv4Addr::new(192, 0, 2, 7))));
    assert_eq!(ask(&resolver, out, RecordType::AAAA).await.answers.len(), 1);
    assert_eq!(ask(&resolver, out, RecordType::CNAME).await.answers.len(), 1);
    let inside = ask(&resolver, "in.default.svc.cluster.local.", RecordType::A).await;
    assert_eq!(inside.answers[1].data, RData::A(A(Ipv4Addr::new(10, 1, 0, 5))));
    let round = ask(&resolver, "round.default.svc.cluster.local.", RecordType::A).await;
    assert_eq!(round.answers.len(), MAX_CNAME_CHAIN);
}

#[tokio::test]
async fn missing_external_name_target_is_nxdomain() {
    let (_dir, resolver) = resolver(Some(mock_upstream(ResponseCode::NXDomain).await));
    let found = ask(&resolver, "out.default.svc.cluster.local.", RecordType::A).await;
    assert_eq!((found.metadata.response_code, found.answers.len()), (ResponseCode::NXDomain, 1));
}

#[tokio::test]
async fn cluster_names_resolve_at_upstream_limit() {
    let (_dir, resolver) = resolver(None);
    let (address, sockets) = sockets(51);
    let permits: Vec<_> = std::iter::from_fn(|| resolver.upstream.permit()).collect();
    assert_eq!(permits.len(), MAX_UPSTREAM_QUERIES);
    tokio::spawn(serve(sockets, Arc::clone(&resolver), std::future::pending()));
    let query = question(WEB, RecordType::A);
    let udp = timeout(TEST_TIMEOUT, ask_udp(address, &query)).await.unwrap().unwrap();
    let tcp = timeout(TEST_TIMEOUT, ask_tcp(address, &query)).await.unwrap().unwrap();
    assert_eq!(Message::from_vec(&udp).unwrap().answers.len(), 1);
    assert_eq!(udp, tcp);
    let foreign = question("example.org.", RecordType::A);
    assert_eq!(answer(&resolver, &foreign, Transport::Udp).await, None);
}

#[tokio::test]
async fn ignores_queries_from_other_machines() {
    let (_dir, resolver) = resolver(None);
    resolver.local.lock().push(Ipv4Addr::new(127, 0, 1, 2));
    let (address, sockets) = sockets(52);
    tokio::spawn(serve(sockets, resolver, std::future::pending()));
    let other = std::net::UdpSocket::bind("127.0.1.1:0").unwrap();
    let local = UdpSocket::bind("127.0.1.2:0").await.unwrap();
    let (query, mut buffer) = (question(WEB, RecordType::A), [0; 512]);
    other.send_to(&query, address).unwrap();
    local.send_to(&query, address).await.unwrap();
    // Queries are handled in order.
    timeout(TEST_TIMEOUT, local.recv(&mut buffer)).await.unwrap().unwrap();
    other.set_nonblocking(true).unwrap();
    assert!(other.recv(&mut buffer).is_err());
}

#[tokio::test]
async fn handover_loses_no_queued_queries() {
    let (_dir, resolver) = resolver(None);
    let (address, old) = sockets(53);
    let query = question(WEB, RecordType::A);
    let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    for _ in 0..20 {
        client.send_to(&query, address).await.unwrap();
    }
    let mut stream = TcpStream::connect(address).await.unwrap();
    write_message(&mut stream, &query).await.unwrap();
    tokio::spawn(serve(bind(address).unwrap(), Arc::clone(&resolver), std::future::pending()));
    let old = tokio::spawn(serve(old, resolver, std::future::ready(())));
    let check = async {
        let mut buffer = vec![0; 512];
        for _ in 0..20 {
            client.recv(&mut buffer).await.unwrap();
        }
        read_message(&mut stream).await.unwrap();
        drop(stream);
        while !old.is_finished() {
            ask_udp(address, &query).await.unwrap();
        }
        ask_udp(address, &query).await.unwrap();
    };
    timeout(TEST_TIMEOUT, check).await.unwrap();
}

#[tokio::test]
async fn reloads_zone_file_unless_invalid() {
    let (dir, resolver) = resolver(None);
    replace(&dir.path().join(files::ZONE), b"{").unwrap();
    // Sleep for longer than the reload interval.
    tokio::time::sleep(Duration::from_millis(20)).await;
    assert_eq!(ask(&resolver, WEB, RecordType::A).await.answers.len(), 1);
    write_zone(&dir, &Records::default());
    tokio::time::sleep(Duration::from_millis(20)).await;
    let found = ask(&resolver, WEB, RecordType::A).await;
    assert_eq!(found.metadata.response_code, ResponseCode::NXDomain);
}

#[test]
fn resolv_conf_is_parsed_and_printed() {
    let text = "# x\nnameserver 10.0.0.1 # y\nsearch z\nsearch a. . b\n nameserver ::1\n\
                options ndots:1 rotate\noptions ndots:2\n";
    assert_eq!(
        resolv_conf::render(&resolv_conf::parse(text)),
        "search a b\nnameserver 10.0.0.1\nnameserver ::1\noptions rotate ndots:2\n"
    );
    assert_eq!(address("10.144.3.0/24"), Some(Ipv4Addr::new(10, 144, 3, 1)));
    assert_eq!(address("x"), None);
}
