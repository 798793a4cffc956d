//! Builds the input of `docker load` from stored blobs, as a stream. Docker's classic image store
//! and the containerd store both read this format, and both decompress its layers.

use std::io;

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_objects::pushed_image::{Blob, Digest};
use serde_json::json;

use super::blob::StoreError;
use super::store::BlobStore;

const BLOCK_BYTES: usize = 512;

/// An archive, or a part of one.
pub type Chunks = BoxStream<'static, io::Result<Bytes>>;

/// The archive of an image, which gives it the tag `name`. Blocks to open all of its blobs.
pub(super) fn open(
    store: &BlobStore,
    scope: &str,
    image: &Digest,
    name: &str,
) -> Result<Chunks, StoreError> {
    let config = store.config(scope, image)?;
    let mut parts = Vec::new();
    for blob in config.blobs(image) {
        let reader = store.reader(scope, blob)?;
        let (path, bytes) = (reader.blob.to_string(), reader.bytes);
        parts.push(file(&path, bytes, reader.into_chunks().map_err(io::Error::other).boxed())?);
    }
    let layers = config.layers().iter().map(|layer| Blob::Layer(layer.clone()).to_string());
    let manifest = json!([{
        "Config": Blob::Config(image.clone()).to_string(),
        "RepoTags": [name],
        "Layers": layers.collect::<Vec<_>>(),
    }]);
    let manifest = manifest.to_string().into_bytes();
    // Last, so that an archive that a corrupt blob has cut short loads nothing.
    parts.push(file("manifest.json", manifest.len() as u64, constant(manifest))?);
    parts.push(constant(vec![0; 2 * BLOCK_BYTES]));
    Ok(stream::iter(parts).flatten().boxed())
}

fn file(path: &str, bytes: u64, content: Chunks) -> io::Result<Chunks> {
    let mut header = tar::Header::new_gnu();
    header.set_path(path)?;
    header.set_entry_type(tar::EntryType::Regular);
    header.set_mode(0o600);
    header.set_size(bytes);
    header.set_cksum();
    let padding = bytes.next_multiple_of(BLOCK_BYTES as u64) - bytes;
    let (header, padding) = (header.as_bytes().to_vec(), vec![0; padding as usize]);
    Ok(constant(header).chain(content).chain(constant(padding)).boxed())
}

fn constant(data: Vec<u8>) -> Chunks {
    stream::iter((!data.is_empty()).then(|| Ok(Bytes::from(data)))).boxed()
}
