//! Byte stream to a pod's port, over the agent's port-forward stream.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::BytesMut;
use quorate_pod_streams::PodStream;
use quorate_proto::v1;
use quorate_proto::v1::input::Data as Input;
use quorate_proto::v1::output::Data as Output;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::io::{DuplexStream, ReadBuf};
use tokio::sync::oneshot;
use tokio_util::task::AbortOnDropHandle;

/// Buffer size for each message sent to the agent, in bytes.
const CHUNK: usize = 64 * 1024;

/// A TCP connection to a pod. Dropping it closes the agent's side.
pub(crate) struct Tunnel {
    pipe: DuplexStream,
    _relay: AbortOnDropHandle<()>,
}

impl Tunnel {
    /// The returned receiver gets the agent's error if the port is unreachable.
    pub fn new(pod: PodStream) -> (Self, oneshot::Receiver<String>) {
        let (pipe, far) = tokio::io::duplex(CHUNK);
        let (report, failed) = oneshot::channel();
        // Task "pod tunnel": when it exits, reads from the pipe return EOF.
        let relay = AbortOnDropHandle::new(tokio::spawn(relay(pod, far, report)));
        (Self { pipe, _relay: relay }, failed)
    }
}

/// Copies bytes in both directions until either end is closed.
async fn relay(pod: PodStream, pipe: DuplexStream, failed: oneshot::Sender<String>) {
    let PodStream { input, mut output } = pod;
    let (mut reader, mut writer) = tokio::io::split(pipe);
    let send = async {
        let mut buffer = BytesMut::with_capacity(CHUNK);
        while let Ok(1..) = reader.read_buf(&mut buffer).await {
            let data = Some(Input::Stdin(buffer.split().freeze()));
            if input.send(v1::Input { data }).await.is_err() {
                // The pod's last bytes or the agent's error may still be unread.
                std::future::pending::<()>().await;
            }
            buffer.reserve(CHUNK);
        }
    };
    let receive = async {
        loop {
            match output.next().await {
                Some(Ok(Output::Stdout(bytes) | Output::Stderr(bytes))) => {
                    if writer.write_all(&bytes).await.is_err() {
                        return;
                    }
                }
                Some(Ok(Output::Exit(_))) | None => return,
                Some(Err(status)) => {
                    let _ = failed.send(status.message().to_owned());
                    return;
                }
            }
        }
    };
    tokio::select! {
        () = send => {}
        () = receive => {}
    }
}

impl AsyncRead for Tunnel {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.pipe).poll_read(cx, buf)
    }
}

impl AsyncWrite for Tunnel {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.pipe).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.pipe).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.pipe).poll_shutdown(cx)
    }
}
