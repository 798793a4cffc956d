//! Snapshot file format: the whole store state as one checksummed byte stream, for backup, restore
//! and rebuilding a member.
//!
//! Layout: the magic `QUORATE1`; records (keyspace number, key length and value length as 4
//! little-endian bytes each, key, value); the byte 0xff; zero padding to a multiple of 512 bytes;
//! the SHA-256 of everything before it. etcd's tools expect that padding and trailing hash.

use std::io::{self, Read};
use std::ops::ControlFlow;

use bytes::{BufMut, Bytes, BytesMut};
use sha2::{Digest, Sha256};

use crate::backend::{BackendError, Direction, Keyspace, View};

const MAGIC: &[u8; 8] = b"QUORATE1";
const END_MARKER: u8 = 0xff;
const PADDING_BLOCK_BYTES: u64 = 512;
/// Approximate size of a chunk.
const CHUNK_BYTES: usize = 256 << 10;

/// Encodes records into the chunks of a snapshot file.
struct SnapshotWriter {
    hash: Sha256,
    written: u64,
    chunk: BytesMut,
}

impl Default for SnapshotWriter {
    fn default() -> Self {
        let mut chunk = BytesMut::with_capacity(CHUNK_BYTES);
        chunk.extend_from_slice(MAGIC);
        Self { hash: Sha256::new(), written: 0, chunk }
    }
}

impl SnapshotWriter {
    /// Adds a record; returns a chunk when one is full.
    fn record(&mut self, space: Keyspace, key: &[u8], value: &[u8]) -> Option<Bytes> {
        self.chunk.put_u8(space as u8);
        // Keys and values are far smaller than 4 GiB.
        self.chunk.put_u32_le(key.len() as u32);
        self.chunk.put_u32_le(value.len() as u32);
        self.chunk.extend_from_slice(key);
        self.chunk.extend_from_slice(value);
        (self.chunk.len() >= CHUNK_BYTES).then(|| self.cut())
    }

    /// Returns the last chunk, including the padding and the checksum.
    fn finish(mut self) -> Bytes {
        self.chunk.put_u8(END_MARKER);
        let length = self.written + self.chunk.len() as u64;
        let padding = length.next_multiple_of(PADDING_BLOCK_BYTES) - length;
        // The padding is less than one block, so the cast is lossless.
        self.chunk.put_bytes(0, padding as usize);
        self.hash.update(&self.chunk);
        self.chunk.extend_from_slice(&self.hash.finalize());
        self.chunk.freeze()
    }

    fn cut(&mut self) -> Bytes {
        let chunk =
            std::mem::replace(&mut self.chunk, BytesMut::with_capacity(CHUNK_BYTES)).freeze();
        self.hash.update(&chunk);
        self.written += chunk.len() as u64;
        chunk
    }
}

/// Encodes a view as a snapshot file, and passes the chunks to `send` until it returns false.
pub(crate) fn write_snapshot_file(
    view: &impl View,
    mut send: impl FnMut(Bytes) -> bool,
) -> Result<(), BackendError> {
    let mut image = SnapshotWriter::default();
    for space in Keyspace::ALL {
        let mut open = true;
        view.scan(space, &[], None, Direction::Forward, &mut |key, value| {
            open = image.record(space, key, value).is_none_or(&mut send);
            if open { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        if !open {
            return Ok(());
        }
    }
    send(image.finish());
    Ok(())
}

fn damaged(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("not a valid snapshot file: {what}"))
}

struct HashingReader<R> {
    from: R,
    hash: Sha256,
    read: u64,
}

impl<R: Read> HashingReader<R> {
    fn exact<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.from.read_exact(&mut bytes).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => damaged("unexpected end of file"),
            _ => error,
        })?;
        self.hash.update(bytes);
        self.read += N as u64;
        Ok(bytes)
    }

    fn bytes(&mut self, length: u32) -> io::Result<Bytes> {
        let mut bytes = Vec::new();
        // With `take`, a corrupt length cannot allocate more than the file contains.
        let read = self.from.by_ref().take(u64::from(length)).read_to_end(&mut bytes)?;
        if read < length as usize {
            return Err(damaged("unexpected end of file"));
        }
        self.hash.update(&bytes);
        self.read += u64::from(length);
        Ok(bytes.into())
    }
}

/// Reads a snapshot file and passes every record to `record`. The checksum comes last, so the
/// records can be trusted only once this has returned `Ok`.
///
/// # Errors
/// If the file is corrupt or truncated, or `record` fails.
pub fn read_snapshot_file(
    from: impl Read,
    mut record: impl FnMut(Keyspace, Bytes, Bytes) -> io::Result<()>,
) -> io::Result<()> {
    let mut image = HashingReader { from, hash: Sha256::new(), read: 0 };
    match image.exact::<8>()? {
        magic if magic == *MAGIC => {}
        [name @ .., b'2'..=b'9'] if MAGIC.starts_with(&name) => {
            let reason = "it has a newer snapshot format; use a newer release of quorate";
            return Err(io::Error::new(io::ErrorKind::Unsupported, reason));
        }
        _ => return Err(damaged("unrecognized file header")),
    }
    loop {
        let [number] = image.exact()?;
        if number == END_MARKER {
            break;
        }
        let space =
            Keyspace::ALL.get(usize::from(number)).ok_or_else(|| damaged("unknown keyspace"))?;
        let key = u32::from_le_bytes(image.exact()?);
        let value = u32::from_le_bytes(image.exact()?);
        let (key, value) = (image.bytes(key)?, image.bytes(value)?);
        record(*space, key, value)?;
    }
    while !image.read.is_multiple_of(PADDING_BLOCK_BYTES) {
        image.exact::<1>()?;
    }
    let expected = image.hash.clone().finalize();
    if image.exact::<32>()? != *expected {
        return Err(damaged("checksum mismatch"));
    }
    match image.from.read(&mut [0])? {
        0 => Ok(()),
        _ => Err(damaged("trailing data after the checksum")),
    }
}

#[cfg(test)]
#[path = "snapshot_file_test.rs"]
mod tests;
