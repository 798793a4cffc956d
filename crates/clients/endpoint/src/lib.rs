// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

mod idle;
mod net;
mod passthrough;
mod proxy;

use std::sync::Arc;
use std::time::Duration;

use futures::future::OptionFuture;
use quorate_client::{Client, MasterState, Monitor};
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

pub use proxy::FailoverProxy;

/// The longest wait for the first health check; its result may equal the initial state.
const FIRST_CHECK_TIMEOUT: Duration = Duration::from_secs(3);
const FIRST_CHECK_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Serves only the proxy, until it has had no connection for `period`.
pub async fn serve_until_idle(proxy: FailoverProxy, client: Client, period: Duration) {
    let monitor = Arc::new(Monitor::new(client));
    let connections = proxy.connections.clone();
    let first_check = async {
        while monitor.masters().iter().all(|(_, state)| *state == MasterState::default()) {
            sleep(FIRST_CHECK_POLL_INTERVAL).await;
        }
    };
    let serve = async {
        // A client is already waiting, and its write cannot be repeated until the masters are known
        // to honour idempotency keys.
        let _ = timeout(FIRST_CHECK_TIMEOUT, first_check).await;
        proxy.serve(Arc::clone(&monitor)).await;
    };
    tokio::select! {
        () = monitor.run(|_| {}) => {}
        () = serve => {}
        () = connections.idle(period) => {}
    }
}

/// Serves the load balancer on `listener`, and the proxy, for as long as it is polled. It runs
/// `monitor`, and `changed` gets the masters' URLs whenever they change.
pub async fn serve(
    listener: TcpListener,
    proxy: Option<FailoverProxy>,
    monitor: Arc<Monitor>,
    changed: impl FnMut(&[String]),
) {
    let proxy = OptionFuture::from(proxy.map(|proxy| proxy.serve(Arc::clone(&monitor))));
    tokio::join!(monitor.run(changed), passthrough::serve(listener, &monitor), proxy);
}
