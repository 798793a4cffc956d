use quorate_proto::v1;
use quorate_proto::v1::cluster_client::ClusterClient;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpListener;
use tonic::transport::Endpoint;

use super::*;

const MARKER: &str = "only-in-the-message";

async fn server() -> (TcpListener, AttemptChannel) {
    let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = Endpoint::from_shared(format!("http://{}", port.local_addr().unwrap()));
    (port, AttemptChannel::new(0, Channel::new(endpoint.unwrap().connect_lazy(), Arc::default())))
}

async fn send(channel: AttemptChannel) -> Result<(), Status> {
    let request = v1::TransferLeaderRequest { to: MARKER.into() };
    ClusterClient::new(channel).transfer_leader(request).await.map(drop)
}

/// Whether the message arrives before the connection ends.
async fn arrives(port: TcpListener) -> bool {
    let (mut connection, _) = port.accept().await.unwrap();
    let mut received = Vec::new();
    while connection.read_buf(&mut received).await.is_ok_and(|count| count > 0) {
        if String::from_utf8_lossy(&received).contains(MARKER) {
            return true;
        }
    }
    false
}

#[tokio::test]
async fn a_request_that_was_sent_cannot_be_withdrawn() {
    let (port, channel) = server().await;
    let (_, arrived) = tokio::join!(send(channel.clone()), arrives(port));
    assert!(arrived && !channel.withdraw());
}

#[tokio::test]
async fn a_withdrawn_request_is_not_sent_once_there_is_a_connection() {
    let (port, channel) = server().await;
    assert!(channel.withdraw());
    let (sent, arrived) = tokio::join!(send(channel), arrives(port));
    assert!(sent.is_err() && !arrived);
}
