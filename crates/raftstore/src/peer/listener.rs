//! Peer listener: accepts connections, and admits only current masters over TLS. Beacon
//! subscriptions go to the beacon thread, and all other connections to the gRPC server.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::{Stream, StreamExt as _};
use quorate_host::Listener;
use quorate_net_util::Severable;
use quorate_pki::{Gate, MASTERS, Presented};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, BufReader, ReadBuf};
use tonic::transport::server::Connected;
use tonic::{Request, Status};

use super::Io;
use super::beacon::{BEACON, BeaconSender};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_CONCURRENT_HANDSHAKES: usize = 1024;
/// How long a rejected caller stays connected, so that it can receive the reason.
const REFUSED_LINGER: Duration = Duration::from_secs(10);

/// The caller's certificate; an extension of every request.
#[derive(Clone)]
pub(super) struct Caller(Option<Arc<Presented>>);

pub(super) struct Connection {
    io: Box<dyn Io>,
    caller: Caller,
}

/// A stream of the gRPC connections that complete their handshake.
pub(super) fn incoming(
    listener: Listener,
    gate: Option<Gate>,
    beacons: BeaconSender,
) -> impl Stream<Item = io::Result<Connection>> {
    let accepted = futures::stream::poll_fn(move |context| listener.poll_accept(context).map(Some));
    let handshakes = accepted.map(move |stream| {
        let (gate, beacons) = (gate.clone(), beacons.clone());
        async move {
            let stream = match stream {
                Ok((stream, _)) => stream,
                Err(error) => return Some(Err(error)),
            };
            let routed = tokio::time::timeout(HANDSHAKE_TIMEOUT, route(stream, gate, &beacons));
            let routed = routed.await.unwrap_or_else(|elapsed| Err(elapsed.into()));
            routed
                .inspect_err(|error| tracing::debug!(%error, "peer handshake failed"))
                .ok()?
                .map(Ok)
        }
    });
    handshakes.buffer_unordered(MAX_CONCURRENT_HANDSHAKES).filter_map(std::future::ready)
}

/// Returns a gRPC connection, or `None` for one that went to the beacon thread.
async fn route(
    stream: quorate_host::Stream,
    gate: Option<Gate>,
    beacons: &BeaconSender,
) -> io::Result<Option<Connection>> {
    stream.configure(|socket| socket.set_nodelay(true))?;
    let Some(gate) = gate else {
        let (is_subscriber, stream) = sniff(stream).await?;
        if is_subscriber {
            return beacons.add(Box::new(stream)).map(|()| None);
        }
        return Ok(Some(Connection { io: Box::new(stream), caller: Caller(None) }));
    };
    let (stream, presented) = Box::pin(gate.accept(stream)).await?;
    let presented = presented.ok_or_else(|| io::Error::other("no client certificate"))?;
    let (is_subscriber, stream) = sniff(Box::new(stream)).await?;
    let (caller, admitted) = (Caller(Some(Arc::clone(&presented))), admit(&gate, &presented));
    let is_subscriber = is_subscriber && admitted.is_ok();
    let until = async move {
        match admitted {
            Ok(()) => gate.refused(&presented).await.to_string(),
            Err(status) => {
                tokio::time::sleep(REFUSED_LINGER).await;
                status.message().to_owned()
            }
        }
    };
    let io = Box::new(Severable::new(stream, until));
    if is_subscriber {
        return beacons.add(io).map(|()| None);
    }
    Ok(Some(Connection { io, caller }))
}

/// Whether the first byte asks for beacons. The returned stream still starts with that byte.
async fn sniff(stream: impl Io) -> io::Result<(bool, impl Io)> {
    // Later reads bypass a buffer this small.
    let mut stream = BufReader::with_capacity(1, stream);
    Ok((stream.fill_buf().await? == [BEACON], stream))
}

/// Checks that the request's connection presented a master's certificate.
pub(super) fn check_master(gate: &Gate, request: &Request<()>) -> Result<(), Status> {
    match request.extensions().get::<Caller>() {
        Some(Caller(Some(presented))) => admit(gate, presented),
        _ => Err(Status::unauthenticated("a master's certificate is required")),
    }
}

/// Accepts only a master's certificate. Agents and administrators have certificates from the same
/// CA, and a peer can write anything. Only a master's certificate is also valid as a server
/// certificate.
fn admit(gate: &Gate, presented: &Presented) -> Result<(), Status> {
    gate.check(presented).map_err(|refusal| Status::unauthenticated(refusal.to_string()))?;
    let certificate = &presented.info;
    if certificate.subject.is_master() && certificate.serves {
        return Ok(());
    }
    Err(Status::permission_denied(format!(
        "{:?} is not a master: its certificate must be a server's, with the organisation {MASTERS}",
        certificate.subject.common_name
    )))
}

impl Connected for Connection {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        self.caller.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(context, buffer)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}
