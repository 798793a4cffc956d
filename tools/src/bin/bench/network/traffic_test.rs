use super::*;

const BRIEFLY: Duration = Duration::from_millis(20);

fn start(server: Server) -> SocketAddr {
    server.start(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap()
}

#[test]
fn a_greeter_identifies_its_pod() {
    let address = start(Server::Greeter(7));
    assert_eq!(greet(address, IO_TIMEOUT).unwrap(), 7);
    poll(address, Some(7), 3).unwrap();
}

#[test]
fn a_sink_closes_after_its_input() {
    assert!(throughput(start(Server::Sink), BRIEFLY).unwrap().is_finite());
}
