//! Test helpers: listeners that simulate reachable and unreachable masters.

use std::net::{TcpListener, TcpStream};

use socket2::SockRef;

/// Two masters' ports, and their URLs. That of a machine that is gone answers no handshake.
pub(crate) fn ports(gone: [bool; 2]) -> ([TcpListener; 2], [String; 2]) {
    let ports = gone.map(|gone| {
        let port = TcpListener::bind("127.0.0.1:0").expect("a free port");
        if gone {
            // The kernel drops SYNs while the accept queue is full, and one connection fills a queue of
            // length 0. A socket filter would need root.
            SockRef::from(&port).listen(0).expect("a shorter queue");
            TcpStream::connect(port.local_addr().expect("bound")).expect("a queued connection");
        }
        port
    });
    let url = |port: &TcpListener| format!("http://{}", port.local_addr().expect("bound"));
    let urls = ports.each_ref().map(url);
    (ports, urls)
}
