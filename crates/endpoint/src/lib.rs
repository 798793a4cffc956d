// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

mod net;
mod passthrough;
mod proxy;

use std::sync::Arc;

use futures::future::OptionFuture;
use quorate_client::{Client, Monitor};
use tokio::net::TcpListener;

pub use proxy::FailoverProxy;

/// Serves the load balancer on `listener`, and the proxy, for as long as it is polled. `client` checks
/// the masters' health, and `changed` gets their URLs whenever they change.
pub async fn serve(
    listener: TcpListener,
    proxy: Option<FailoverProxy>,
    client: Client,
    changed: impl FnMut(&[String]),
) {
    let monitor = Arc::new(Monitor::new(client));
    let proxy = OptionFuture::from(proxy.map(|proxy| proxy.serve(Arc::clone(&monitor))));
    tokio::join!(monitor.run(changed), passthrough::serve(listener, &monitor), proxy);
}
