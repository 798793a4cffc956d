//! gRPC channels.

use std::io;

use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use tonic::transport::{Channel, Endpoint, Error, Uri};
use tower::service_fn;

use crate::simulator;
use crate::stream::Stream;

/// Replaces the methods of [`Endpoint`] that connect.
pub trait Dial {
    /// Like [`Endpoint::connect`].
    fn dial(&self) -> BoxFuture<'_, Result<Channel, Error>>;

    /// Like [`Endpoint::connect_lazy`].
    fn dial_lazy(&self) -> Channel;
}

impl Dial for Endpoint {
    fn dial(&self) -> BoxFuture<'_, Result<Channel, Error>> {
        match simulator() {
            Some(_) => Box::pin(self.connect_with_connector(service_fn(connect))),
            None => Box::pin(self.connect()),
        }
    }

    fn dial_lazy(&self) -> Channel {
        match simulator() {
            Some(_) => self.connect_with_connector_lazy(service_fn(connect)),
            None => self.connect_lazy(),
        }
    }
}

async fn connect(url: Uri) -> io::Result<TokioIo<Stream>> {
    let (host, port) = url.host().zip(url.port_u16()).ok_or(io::ErrorKind::InvalidInput)?;
    Stream::connect(host, port).await.map(TokioIo::new)
}
