//! HTTP/2 `:authority` rewrite, for clients that send a URL or a path in that header.
//!
//! etcd's clientv3 3.4, and so Debian's etcdctl, sends `http://127.0.0.1:7001` there in
//! single-endpoint calls (status, defragment, hashes), and device plugins send the path of a Unix
//! socket. Go's server accepts both; hyper rejects them, as RFC 9113 requires. So the value is
//! replaced before hyper sees it. If the first request on a connection has a valid authority, the
//! rest is passed through: a client always uses the same one.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Notify;
use tonic::transport::server::Connected;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEADER: usize = 9;
const HEADERS: u8 = 1;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;
/// hyper rejects longer frames (the default SETTINGS_MAX_FRAME_SIZE).
const MAX_FRAME: usize = 16_384;
/// Index of `:authority` in HPACK's static table.
const AUTHORITY: usize = 1;
/// The value that replaces the URL: a 9-byte HPACK string without Huffman coding.
const REPLACEMENT: &[u8] = b"\x09localhost";
/// Read size while a connection is being scanned.
const READ_CHUNK_BYTES: usize = 8 * 1024;

/// The scanner's state for one connection.
enum Mode {
    /// The HTTP version is not known yet.
    Preface,
    /// Scanning HTTP/2 frames. `passing` is the number of bytes left to skip in the current frame.
    Frames { passing: usize, first: bool },
    /// Scanning is done; all bytes pass through.
    Pass,
}

/// A connection whose incoming `:authority` headers are rewritten if they contain a URL or a path.
pub struct AuthorityRewrite<I> {
    inner: I,
    mode: Mode,
    known: Arc<Notify>,
    /// Bytes read but not yet scanned.
    input: BytesMut,
    /// Bytes scanned but not yet returned to the reader.
    output: BytesMut,
}

impl<I> AuthorityRewrite<I> {
    /// `known` is notified once the client's HTTP version is detected.
    pub fn new(inner: I, known: Arc<Notify>) -> Self {
        let (input, output) = (BytesMut::new(), BytesMut::new());
        Self { inner, mode: Mode::Preface, known, input, output }
    }

    /// Scans as much input as possible and moves it to the output.
    fn scan(&mut self) {
        let new = matches!(self.mode, Mode::Preface);
        while let Some(length) = self.scan_step() {
            let judged = self.input.split_to(length);
            self.output.unsplit(judged);
        }
        if new && !matches!(self.mode, Mode::Preface) {
            self.known.notify_one();
        }
    }

    /// Returns the number of input bytes to pass through; `None` if more input is needed.
    fn scan_step(&mut self) -> Option<usize> {
        let available = self.input.len();
        if available == 0 {
            return None;
        }
        match &mut self.mode {
            Mode::Pass => Some(available),
            Mode::Preface if self.input.starts_with(PREFACE) => {
                self.mode = Mode::Frames { passing: 0, first: true };
                Some(PREFACE.len())
            }
            Mode::Preface if PREFACE.starts_with(&self.input) => None,
            Mode::Preface => {
                self.mode = Mode::Pass;
                Some(available)
            }
            Mode::Frames { passing, .. } if *passing > 0 => {
                let now = available.min(*passing);
                *passing -= now;
                Some(now)
            }
            Mode::Frames { passing, first } => {
                let header = self.input.first_chunk::<FRAME_HEADER>()?;
                let length = u32::from_be_bytes([0, header[0], header[1], header[2]]) as usize;
                if header[3] != HEADERS || length > MAX_FRAME {
                    *passing = length;
                    return Some(FRAME_HEADER);
                }
                if available < FRAME_HEADER + length {
                    return None;
                }
                let frame = self.input.split_to(FRAME_HEADER + length);
                match rewritten(&frame) {
                    Some(better) => {
                        *first = false;
                        self.output.extend_from_slice(&better);
                    }
                    None => {
                        if *first {
                            self.mode = Mode::Pass;
                        }
                        self.output.extend_from_slice(&frame);
                    }
                }
                // The frame is already in the output; continue with the next one.
                Some(0)
            }
        }
    }
}

impl<I: Connected> Connected for AuthorityRewrite<I> {
    type ConnectInfo = I::ConnectInfo;

    fn connect_info(&self) -> Self::ConnectInfo {
        self.inner.connect_info()
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for AuthorityRewrite<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        loop {
            if !this.output.is_empty() {
                let length = this.output.len().min(buffer.remaining());
                buffer.put_slice(&this.output[..length]);
                this.output.advance(length);
                return Poll::Ready(Ok(()));
            }
            if matches!(this.mode, Mode::Pass) && this.input.is_empty() {
                return Pin::new(&mut this.inner).poll_read(context, buffer);
            }
            let mut chunk = [0; READ_CHUNK_BYTES];
            let mut read = ReadBuf::new(&mut chunk);
            ready!(Pin::new(&mut this.inner).poll_read(context, &mut read))?;
            if read.filled().is_empty() {
                // At EOF, pass any buffered bytes through unchanged.
                this.mode = Mode::Pass;
                if this.input.is_empty() {
                    return Poll::Ready(Ok(()));
                }
            }
            this.input.extend_from_slice(read.filled());
            this.scan();
        }
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for AuthorityRewrite<I> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }
}

/// Rewrites a HEADERS frame whose `:authority` is a URL or a path; `None` for any other frame.
fn rewritten(frame: &[u8]) -> Option<Vec<u8>> {
    let flags = frame[4];
    let mut at = FRAME_HEADER + usize::from(flags & PADDED != 0);
    if flags & PRIORITY != 0 {
        at += 5;
    }
    let mut block = Block { bytes: frame, at };
    let (from, to) = block.find_url()?;
    let mut better = [&frame[..from], REPLACEMENT, &frame[to..]].concat();
    let length = u32::try_from(better.len() - FRAME_HEADER).ok()?;
    better[..3].copy_from_slice(&length.to_be_bytes()[1..]);
    Some(better)
}

/// A cursor over an HPACK header block (RFC 7541).
struct Block<'b> {
    bytes: &'b [u8],
    at: usize,
}

impl Block<'_> {
    /// The byte range of the `:authority` value, if it is a URL or a path.
    fn find_url(&mut self) -> Option<(usize, usize)> {
        loop {
            let kind = *self.bytes.get(self.at)?;
            let (prefix, literal) = match kind {
                0x80.. => (7, false),
                0x40.. => (6, true),
                0x20.. => (5, false),
                _ => (4, true),
            };
            let index = self.integer(prefix)?;
            if !literal {
                continue;
            }
            // gRPC's C core spells the name out.
            let is_authority = match index {
                0 => self.string()? == (false, b":authority".as_slice()),
                _ => index == AUTHORITY,
            };
            let from = self.at;
            let (huffman, text) = self.string()?;
            if is_authority && (is_url(huffman, text) || is_path(huffman, text)) {
                return Some((from, self.at));
            }
        }
    }

    fn integer(&mut self, prefix: u32) -> Option<usize> {
        let mask = (1_usize << prefix) - 1;
        let mut value = usize::from(*self.bytes.get(self.at)?) & mask;
        self.at += 1;
        if value < mask {
            return Some(value);
        }
        for shift in [0, 7, 14, 21] {
            let byte = usize::from(*self.bytes.get(self.at)?);
            self.at += 1;
            value += (byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Some(value);
            }
        }
        None
    }

    /// Reads a string literal. Returns its Huffman flag and raw bytes.
    fn string(&mut self) -> Option<(bool, &[u8])> {
        let huffman = *self.bytes.get(self.at)? & 0x80 != 0;
        let length = self.integer(7)?;
        let from = self.at;
        self.at = from.checked_add(length)?;
        Some((huffman, self.bytes.get(from..self.at)?))
    }
}

/// Whether the value starts with `http://` or `https://`. Huffman-coded, these prefixes are 41 and
/// 46 bits long.
fn is_url(huffman: bool, text: &[u8]) -> bool {
    if !huffman {
        return text.starts_with(b"http://") || text.starts_with(b"https://");
    }
    match text {
        [0x9d, 0x29, 0xae, 0xe3, 0x0c, rest, ..] => rest & 0x80 == 0,
        [0x9d, 0x29, 0xad, 0x17, 0x18, rest, ..] => rest & 0xfc == 0x60,
        _ => false,
    }
}

/// Whether the value starts with `/`, or with the `%` of an escaped one. Each has a Huffman code of
/// six bits. gRPC's C core omits the first slash, and uses no Huffman coding.
fn is_path(huffman: bool, text: &[u8]) -> bool {
    if huffman {
        return text.first().is_some_and(|first| matches!(first >> 2, 0x18 | 0x15));
    }
    text.starts_with(b"/") || text.windows(3).any(|part| part == b"%2F")
}

#[cfg(test)]
#[path = "h2_authority_test.rs"]
mod tests;
