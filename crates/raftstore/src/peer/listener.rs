//! Peer listener: accepts connections, and admits only current masters over TLS.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::{Stream, StreamExt as _};
use quorate_net_util::Severable;
use quorate_pki::{Gate, MASTERS, Presented};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::server::Connected;
use tonic::{Request, Status};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_CONCURRENT_HANDSHAKES: usize = 1024;
/// How long a caller that is not admitted stays connected, to be told why.
const REFUSED_LINGER: Duration = Duration::from_secs(10);

trait Io: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Io for S {}

/// The caller's certificate; an extension of every request.
#[derive(Clone)]
pub(super) struct Caller(Option<Arc<Presented>>);

/// An accepted connection.
pub(super) struct Connection {
    io: Box<dyn Io>,
    caller: Caller,
}

/// The connections that complete their handshake.
pub(super) fn incoming(
    listener: TcpListener,
    gate: Option<Gate>,
) -> impl Stream<Item = io::Result<Connection>> {
    let handshakes = TcpListenerStream::new(listener).map(move |stream| {
        let gate = gate.clone();
        async move {
            let stream = match stream {
                Ok(stream) => stream,
                Err(error) => return Some(Err(error)),
            };
            let accepted = accept(stream, gate).await;
            accepted
                .inspect_err(|error| tracing::debug!(%error, "peer handshake failed"))
                .ok()
                .map(Ok)
        }
    });
    handshakes.buffer_unordered(MAX_CONCURRENT_HANDSHAKES).filter_map(std::future::ready)
}

async fn accept(stream: TcpStream, gate: Option<Gate>) -> io::Result<Connection> {
    stream.set_nodelay(true)?;
    let Some(gate) = gate else {
        return Ok(Connection { io: Box::new(stream), caller: Caller(None) });
    };
    let handshake = tokio::time::timeout(HANDSHAKE_TIMEOUT, Box::pin(gate.accept(stream)));
    let (stream, presented) = handshake.await??;
    let presented = presented.ok_or_else(|| io::Error::other("no client certificate"))?;
    let (caller, admitted) = (Caller(Some(Arc::clone(&presented))), admit(&gate, &presented));
    let until = async move {
        match admitted {
            Ok(()) => gate.refused(&presented).await.to_string(),
            Err(status) => {
                tokio::time::sleep(REFUSED_LINGER).await;
                status.message().to_owned()
            }
        }
    };
    Ok(Connection { io: Box::new(Severable::new(stream, until)), caller })
}

/// Checks the certificate of the connection on which a request arrived.
pub(super) fn check_master(gate: &Gate, request: &Request<()>) -> Result<(), Status> {
    match request.extensions().get::<Caller>() {
        Some(Caller(Some(presented))) => admit(gate, presented),
        _ => Err(Status::unauthenticated("a master's certificate is required")),
    }
}

/// Agents and administrators have certificates of the same CA, and a peer can write anything. Only
/// a master's certificate is also valid for a server.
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
