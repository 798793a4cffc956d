//! Blocking reader of a snapshot that arrives in chunks.

use std::io::{self, Read};

use bytes::{Buf as _, Bytes};
use quorate_store::StoreError;
use tokio::sync::mpsc;

pub(crate) struct ChunkReader {
    chunks: mpsc::Receiver<Result<Bytes, StoreError>>,
    current: Bytes,
}

impl ChunkReader {
    pub fn new(chunks: mpsc::Receiver<Result<Bytes, StoreError>>) -> Self {
        Self { chunks, current: Bytes::new() }
    }
}

impl Read for ChunkReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() {
            let Some(chunk) = quorate_host::blocking_recv(&mut self.chunks) else { return Ok(0) };
            self.current = chunk.map_err(io::Error::other)?;
        }
        let length = buffer.len().min(self.current.len());
        self.current.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}
