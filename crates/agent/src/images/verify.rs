//! Streaming verification of a blob against its digest, which also measures a layer.

use std::io::{self, Write};

use flate2::write::MultiGzDecoder;
use quorate_objects::pushed_image::{Blob, Digest, MAX_CONFIG_BYTES, MAX_IMAGE_BYTES};
use quorate_runtime::footprint::{Footprint, TarMeter};
use ring::digest::{Context, SHA256};

/// Hashes content up to a size limit.
struct Hasher {
    context: Context,
    limit: u64,
    bytes: u64,
    /// `None` once the content has turned out not to be a tar archive.
    meter: Option<TarMeter>,
}

impl Write for Hasher {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.bytes += data.len() as u64;
        if self.bytes > self.limit {
            return Err(io::Error::other(format!("its content exceeds {} bytes", self.limit)));
        }
        self.context.update(data);
        self.meter.take_if(|meter| meter.write_all(data).is_err());
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

enum Decoder {
    Plain(Box<Hasher>),
    Gzip(Box<MultiGzDecoder<Hasher>>),
}

/// Checks the bytes of a blob. Every error means that they are wrong.
pub(super) struct Verifier {
    expected: Digest,
    decoder: Decoder,
}

impl Verifier {
    pub fn new(blob: &Blob) -> Self {
        let hasher = |limit| Hasher {
            context: Context::new(&SHA256),
            limit,
            bytes: 0,
            meter: Some(TarMeter::default()),
        };
        let decoder = match blob {
            Blob::Config(_) => Decoder::Plain(Box::new(hasher(MAX_CONFIG_BYTES))),
            Blob::Layer(_) => Decoder::Gzip(Box::new(MultiGzDecoder::new(hasher(MAX_IMAGE_BYTES)))),
        };
        Self { expected: blob.digest().clone(), decoder }
    }

    pub fn update(&mut self, data: &[u8]) -> io::Result<()> {
        match &mut self.decoder {
            Decoder::Plain(hasher) => hasher.write_all(data),
            Decoder::Gzip(decoder) => decoder.write_all(data),
        }
    }

    /// Returns what the content takes when it is unpacked, if it is a tar archive.
    pub fn finish(self) -> io::Result<Option<Footprint>> {
        let hasher = match self.decoder {
            Decoder::Plain(hasher) => *hasher,
            Decoder::Gzip(decoder) => decoder.finish()?,
        };
        let actual = Digest::from_hash(hasher.context.finish().as_ref());
        if actual == self.expected {
            return Ok(hasher.meter.as_ref().map(TarMeter::total));
        }
        Err(io::Error::other(format!("its content has the digest {actual}")))
    }
}
