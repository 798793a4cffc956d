//! Test helpers: listeners that simulate reachable and unreachable masters.

use std::net::TcpListener;

use socket2::{SockFilter, SockRef};

/// Two masters' ports, and their URLs. That of a machine that is gone drops every packet.
pub(crate) fn ports(gone: [bool; 2]) -> ([TcpListener; 2], [String; 2]) {
    let ports = gone.map(|gone| {
        let port = TcpListener::bind("127.0.0.1:0").expect("a free port");
        if gone {
            // Classic BPF: ret #0.
            let drop_all = [SockFilter::new(0x06, 0, 0, 0)];
            SockRef::from(&port).attach_filter(&drop_all).expect("a filter");
        }
        port
    });
    let url = |port: &TcpListener| format!("http://{}", port.local_addr().expect("bound"));
    let urls = ports.each_ref().map(url);
    (ports, urls)
}
