use hickory_proto::op::OpCode;
use hickory_proto::rr::Record;

use super::*;

const OWN: Namespace = Namespace { pid: None };
const ANY_PORT: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0);
const FIRST: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
const SECOND: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 2);

fn service(port: u16) -> EchoService {
    let address = SocketAddrV4::new(Ipv4Addr::LOCALHOST, port);
    EchoService { name: "echo", address, endpoints: vec![FIRST, SECOND] }
}

#[tokio::test]
async fn a_closed_connection_fails_although_new_ones_succeed() {
    let listener = OWN.listen(ANY_PORT).await.unwrap();
    let service = service(listener.local_addr().unwrap().port());
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        let number = stream.read_u64().await.unwrap();
        stream.write_all(&echo::response(number, FIRST)).await.unwrap();
        drop(stream);
        echo::serve_tcp(listener, FIRST).await;
    });
    let mut closed = FlowClient::open(OWN, Kind::Tcp, service.clone()).await.unwrap();
    assert!(closed.request().await.is_err());
    for kind in [Kind::Tcp, Kind::Connects] {
        let mut client = FlowClient::open(OWN, kind, service.clone()).await.unwrap();
        client.request().await.unwrap();
    }
}

#[tokio::test]
async fn a_udp_flow_fails_when_it_moves_to_another_endpoint() {
    let socket = OWN.bind_udp(ANY_PORT).await.unwrap();
    let service = service(socket.local_addr().unwrap().port());
    tokio::spawn(async move {
        let (_, client) = socket.recv_from(&mut [0_u8; 8]).await.unwrap();
        socket.send_to(&echo::response(1, FIRST), client).await.unwrap();
        echo::serve_udp(socket, SECOND).await;
    });
    let mut moved = FlowClient::open(OWN, Kind::Udp, service.clone()).await.unwrap();
    let error = moved.request().await.unwrap_err().to_string();
    assert!(error.contains("wrong response"), "{error}");
    FlowClient::open(OWN, Kind::Udp, service).await.unwrap().request().await.unwrap();
}

#[test]
fn a_lookup_must_return_exactly_the_cluster_ip() {
    let passes = |id: u16, code: ResponseCode, ips: &[Ipv4Addr]| {
        let record = |ip: &Ipv4Addr| Record::from_rdata(Name::root(), 5, RData::A(A(*ip)));
        let mut response = Message::response(id, OpCode::Query);
        response.metadata.response_code = code;
        response.answers = ips.iter().map(record).collect();
        check_lookup(&response.to_vec().unwrap(), 7, FIRST).is_ok()
    };
    assert!(passes(7, ResponseCode::NoError, &[FIRST]));
    assert!(!passes(8, ResponseCode::NoError, &[FIRST]));
    assert!(!passes(7, ResponseCode::NoError, &[FIRST, SECOND]));
    assert!(!passes(7, ResponseCode::NoError, &[]));
    assert!(!passes(7, ResponseCode::ServFail, &[FIRST]));
}
