//! Agent side of resumable streams ([`quorate_pod_streams::resumable`]). A stream's handler runs
//! once, and its input and output move to the most recently confirmed link.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::StreamExt as _;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use quorate_pod_streams::resumable::{LinkError, RESUME_TIMEOUT, Resumable, offer};
use quorate_proto::v1;
use quorate_proto::v1::agent_frame::Frame;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;

const MAX_STREAMS: usize = 1024;
/// Maximum payload of one message to the master.
const CHUNK_BYTES: usize = 64 * 1024;
/// Time that a process gets to read the remaining input after its client disconnects.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// The messages from a client. The stream ends when the client disconnects.
pub(super) type Input = BoxStream<'static, v1::Input>;
type Output = mpsc::Sender<v1::AgentFrame>;

#[derive(Clone)]
struct Handle {
    instance: u64,
    links: mpsc::Sender<DuplexStream>,
}

/// The resumable streams of a node, by key. Clones share them.
#[derive(Clone, Default)]
pub struct ResumableStreams(Arc<Mutex<HashMap<Bytes, Handle>>>);

impl ResumableStreams {
    /// Serves one gRPC call from a master as a link of the stream `key`. The first call for a key
    /// also runs the handler.
    pub(super) async fn serve_link<F: Future<Output = ()>>(
        &self,
        key: Bytes,
        input: Input,
        output: Output,
        handler: impl FnOnce(Input, Output) -> F,
    ) {
        let Some((handle, links)) = self.find_or_add(key) else {
            return tracing::warn!(limit = MAX_STREAMS, "rejected stream: stream limit reached");
        };
        let (mut link, far) = tokio::io::duplex(CHUNK_BYTES);
        let attach = async move {
            if offer(&mut link, handle.instance).await.is_ok() {
                // If the stream has just ended, the link closes.
                let _ = handle.links.send(link).await;
            }
        };
        let stream = async {
            if let Some(links) = links {
                run(links, handler).await;
            }
        };
        tokio::join!(relay(input, output, far), attach, stream);
    }

    /// Returns the stream's handle and, if the stream is new, the receiver of its links. Returns
    /// `None` at the stream limit.
    fn find_or_add(&self, key: Bytes) -> Option<(Handle, Option<mpsc::Receiver<DuplexStream>>)> {
        let mut streams = self.0.lock();
        streams.retain(|_, handle| !handle.links.is_closed());
        if let Some(handle) = streams.get(&key) {
            return Some((handle.clone(), None));
        }
        (streams.len() < MAX_STREAMS).then(|| {
            let (links, receiver) = mpsc::channel(1);
            let handle = Handle { instance: rand::random(), links };
            streams.insert(key, handle.clone());
            (handle, Some(receiver))
        })
    }
}

/// Starts the handler when the first link is confirmed.
async fn run<F: Future<Output = ()>>(
    mut links: mpsc::Receiver<DuplexStream>,
    handler: impl FnOnce(Input, Output) -> F,
) {
    let Ok(Some(first)) = timeout(RESUME_TIMEOUT, links.recv()).await else { return };
    let ((output, outgoing), (incoming, input)) = (mpsc::channel(1), mpsc::channel(1));
    let transport = async move {
        let (mut stream, mut next) = (Resumable::new(outgoing, incoming), Some(first));
        while let Some(link) = next {
            next = tokio::select! {
                newer = links.recv() => newer,
                ended = stream.run(link) => match ended {
                    Err(LinkError::Broken(_)) => timeout(RESUME_TIMEOUT, links.recv()).await.ok().flatten(),
                    Ok(()) | Err(LinkError::Fatal(_)) => None,
                },
            };
        }
        drop(links);
        let _ = timeout(DRAIN_TIMEOUT, stream.finish(None)).await;
    };
    tokio::join!(handler(ReceiverStream::new(input).boxed(), output), transport);
}

/// Copies bytes between a master's call and a link, until either ends.
async fn relay(mut input: Input, output: Output, link: DuplexStream) {
    let (mut reader, mut writer) = tokio::io::split(link);
    let receive = async {
        while let Some(v1::Input { data: Some(v1::input::Data::Stdin(data)) }) = input.next().await
            && writer.write_all(&data).await.is_ok()
        {}
    };
    let send = async {
        let mut buffer = BytesMut::with_capacity(CHUNK_BYTES);
        while let Ok(1..) = reader.read_buf(&mut buffer).await {
            let data = Some(v1::output::Data::Stdout(buffer.split().freeze()));
            let frame = Some(Frame::Output(v1::Output { data }));
            if output.send(v1::AgentFrame { frame }).await.is_err() {
                return;
            }
            buffer.reserve(CHUNK_BYTES);
        }
    };
    tokio::select! {
        () = receive => {}
        () = send => {}
    }
}
