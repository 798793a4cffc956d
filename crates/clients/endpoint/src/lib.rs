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
use quorate_client::{Client, Monitor};
use tokio::net::TcpListener;

pub use proxy::FailoverProxy;

/// Serves only the proxy, until it has had no connection for `period`.
pub async fn serve_until_idle(proxy: FailoverProxy, client: Client, period: Duration) {
    let monitor = Arc::new(Monitor::new(client));
    let connections = proxy.connections.clone();
    tokio::select! {
        () = monitor.run(|_| {}) => {}
        () = proxy.serve(Arc::clone(&monitor)) => {}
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
