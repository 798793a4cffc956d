//! [`Codec`]: tonic's own for protobuf, with buffers that begin small.

use std::marker::PhantomData;

use bytes::Buf as _;
use prost::Message;
use tonic::Status;
use tonic::codec::{BufferSettings, DecodeBuf};
use tonic_prost::{ProstDecoder, ProstEncoder};

use crate::struct_limit;

/// Each call gets two buffers, and what is decoded keeps its own alive. At tonic's 8 KiB those of some
/// hundred calls fill the processor's caches.
const FIRST_BYTES: usize = 512;
/// Messages of a stream that are ready leave together, up to this size (tonic's default).
const TOGETHER_BYTES: usize = 32 << 10;

/// Of all generated clients and servers: encodes `T`, decodes `U`.
pub(crate) struct Codec<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for Codec<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T: Message + 'static, U: Message + Default + 'static> tonic::codec::Codec for Codec<T, U> {
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = Decoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::new(BufferSettings::new(FIRST_BYTES, TOGETHER_BYTES))
    }

    fn decoder(&mut self) -> Self::Decoder {
        Decoder(ProstDecoder::new(BufferSettings::new(FIRST_BYTES, TOGETHER_BYTES)))
    }
}

/// Checks [`struct_limit`] before it decodes.
pub(crate) struct Decoder<U>(ProstDecoder<U>);

impl<U: Message + Default + 'static> tonic::codec::Decoder for Decoder<U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        // tonic holds a message in one chunk.
        struct_limit::check::<U>(buffer.chunk())?;
        self.0.decode(buffer)
    }

    fn buffer_settings(&self) -> BufferSettings {
        self.0.buffer_settings()
    }
}
