use futures::StreamExt as _;
use quorate_pki::{CertificateAuthority, Gate, Profile};
use tokio::net::TcpListener;

use super::*;
use crate::peer::listener;
use crate::raft::timers::Timers;

async fn first_beacon(url: &str, gate: Option<Gate>) -> io::Result<()> {
    let peers = Peers::new("test", gate, Timers::default()).unwrap();
    next_beacon(&peers, &peers.create(1, url).unwrap(), None).await.map(drop)
}

#[tokio::test]
async fn only_masters_receive_beacons() {
    let authority = CertificateAuthority::new().unwrap();
    let gate = |organisation: &str| {
        let (organisation, hosts) = (organisation.to_owned(), vec!["127.0.0.1".to_owned()]);
        let tls = authority.issue(&Profile { organisation, hosts, ..Profile::admin() }).unwrap();
        Some(Gate::new(tls.into()))
    };
    let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", port.local_addr().unwrap());
    let (port, beacons) = (quorate_host::Listener::Real(port), BeaconSender::start().unwrap());
    let grpc = listener::incoming(port, gate("system:masters"), beacons);
    tokio::spawn(grpc.for_each(|_| async {}));
    first_beacon(&url, gate("system:masters")).await.unwrap();
    first_beacon(&url, gate("system:nodes")).await.unwrap_err();
}
