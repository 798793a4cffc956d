use tokio::net::TcpStream;

use super::*;
use crate::net::closed::closed_address;

#[tokio::test]
async fn a_copy_of_the_descriptor_does_not_keep_the_port_open() {
    let address = closed_address().unwrap();
    let listener = Listener::bind(address).await.unwrap();
    let _copy = SockRef::from(&*listener).try_clone().unwrap();
    TcpStream::connect(address).await.unwrap();
    drop(listener);
    let error = TcpStream::connect(address).await.unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
    let _again = Listener::bind(address).await.unwrap();
    TcpStream::connect(address).await.unwrap();
}
