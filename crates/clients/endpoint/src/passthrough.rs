//! TCP load balancer: forwards each connection to a healthy master. It does not inspect the traffic,
//! so TLS is end to end, and a connection ends with its master.

use std::sync::Arc;

use quorate_client::Monitor;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::io::InspectReader;

use crate::net;

pub(crate) async fn serve(listener: TcpListener, monitor: &Arc<Monitor>) {
    let mut turn = 0_usize;
    let serve = |stream| {
        turn = turn.wrapping_add(1);
        forward(stream, Arc::clone(monitor), turn)
    };
    net::accept(listener, serve).await;
}

/// Forwards one connection, until either side closes it or the master cannot serve it.
async fn forward(stream: TcpStream, monitor: Arc<Monitor>, turn: usize) {
    monitor.note_traffic();
    let Some((address, mut master)) = connect(&monitor, turn).await else {
        return tracing::warn!("failed to connect to any master");
    };
    let mut stream = InspectReader::new(stream, |_| monitor.note_traffic());
    tokio::select! {
        _ = copy_bidirectional(&mut stream, &mut master) => {}
        () = monitor.is_abandoned(&address) => {
            tracing::debug!(address, "closed connection to unhealthy master");
        }
    }
}

/// Connects to the healthiest master that accepts. Equally healthy ones take turns, unless they are
/// outranked.
async fn connect(monitor: &Monitor, turn: usize) -> Option<(String, TcpStream)> {
    let mut masters = monitor.masters();
    masters.sort_by_key(|(_, state)| state.is_outranked);
    let preferred = masters.partition_point(|(_, state)| !state.is_outranked);
    masters[..preferred].rotate_left(turn % preferred.max(1));
    masters.sort_by_key(|(_, state)| state.health);
    for (address, _) in masters {
        let connected = tokio::select! {
            connected = net::dial(&address) => connected,
            () = monitor.fails(&address) => continue,
        };
        if let Ok(stream) = connected {
            return Some((address, stream));
        }
    }
    None
}

#[cfg(test)]
#[path = "passthrough_test.rs"]
mod tests;
