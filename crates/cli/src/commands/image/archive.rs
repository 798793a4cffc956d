//! Reader of `docker save` archives. The legacy format and the OCI layout of Docker 25 and later
//! both have a `manifest.json` that names the configuration and the layers.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read, Seek as _};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use flate2::Compression;
use flate2::read::GzEncoder;
use quorate_objects::pushed_image::{Config, MAX_CONFIG_BYTES};
use serde::Deserialize;

const GZIP_MAGIC: &[u8] = &[0x1f, 0x8b];
const ZSTD_MAGIC: &[u8] = &[0x28, 0xb5, 0x2f, 0xfd];
/// Nearly as small as the default of 6, and about twice as fast.
const GZIP_LEVEL: u32 = 3;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Manifest {
    config: String,
    layers: Option<Vec<String>>,
}

/// A file within the archive.
#[derive(Clone)]
pub struct Section {
    file: Arc<File>,
    offset: u64,
    pub bytes: u64,
    /// Counts what has been read.
    progress: Arc<AtomicU64>,
}

impl Read for Section {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let wanted = buffer.len().min(usize::try_from(self.bytes).unwrap_or(usize::MAX));
        let read = self.file.read_at(&mut buffer[..wanted], self.offset)?;
        self.offset += read as u64;
        self.bytes -= read as u64;
        self.progress.fetch_add(read as u64, Ordering::Relaxed);
        Ok(read)
    }
}

impl Section {
    /// The layer in gzip format. Adds to `progress` what it has read of the archive.
    pub fn compressed(&self, progress: Arc<AtomicU64>) -> io::Result<Box<dyn Read + Send>> {
        let (start, layer) = (self.head(4)?, Self { progress, ..self.clone() });
        if start.starts_with(ZSTD_MAGIC) {
            return Err(io::Error::other(
                "it has a zstd-compressed layer; build it with `--output \
                 type=image,compression=gzip,force-compression=true`",
            ));
        }
        if start.starts_with(GZIP_MAGIC) {
            return Ok(Box::new(layer));
        }
        Ok(Box::new(GzEncoder::new(layer, Compression::new(GZIP_LEVEL))))
    }

    fn head(&self, limit: u64) -> io::Result<Vec<u8>> {
        let mut content = Vec::new();
        self.clone().take(limit).read_to_end(&mut content)?;
        Ok(content)
    }
}

/// One exported image.
pub struct Archive {
    pub config: Bytes,
    /// By the digest of their uncompressed content.
    pub layers: HashMap<String, Section>,
}

impl Archive {
    /// Indexes an archive. Blocks on disk I/O.
    pub fn open(mut file: File) -> io::Result<Self> {
        file.rewind()?;
        let file = Arc::new(file);
        let mut files = HashMap::new();
        for entry in tar::Archive::new(&*file).entries_with_seek()? {
            let entry = entry?;
            if entry.header().entry_type().is_file() {
                let (offset, bytes) = (entry.raw_file_position(), entry.size());
                let section =
                    Section { file: Arc::clone(&file), offset, bytes, progress: Arc::default() };
                files.insert(String::from_utf8_lossy(&entry.path_bytes()).into_owned(), section);
            }
        }
        let missing = |what: &str| io::Error::other(format!("Docker's archive lacks {what}"));
        let read =
            |name: &str| files.get(name).ok_or_else(|| missing(name))?.head(MAX_CONFIG_BYTES + 1);
        let manifests: Vec<Manifest> = serde_json::from_slice(&read("manifest.json")?)?;
        let manifest = manifests.first().ok_or_else(|| missing("an image"))?;
        let json = read(&manifest.config)?;
        let config = Config::parse(&json).map_err(io::Error::other)?;
        // A layer that occurs again is a symbolic link to its first occurrence.
        let paths = config.layers().iter().zip(manifest.layers.iter().flatten());
        let layers: HashMap<String, Section> = paths
            .filter_map(|(id, path)| Some((id.to_string(), files.get(path)?.clone())))
            .collect();
        match config.layers().iter().find(|id| !layers.contains_key(id.as_str())) {
            Some(id) => Err(missing(&format!("the layer {id}; pull or build the image again"))),
            None => Ok(Self { config: json.into(), layers }),
        }
    }
}

#[cfg(test)]
mod tests {
    use flate2::read::GzDecoder;
    use serde_json::json;

    use super::*;

    fn id(digit: char) -> String {
        format!("sha256:{}", digit.to_string().repeat(64))
    }

    /// An archive with a layer per digit and path. A file without content is a symbolic link.
    fn open(layers: &[(char, &str, &[u8])]) -> io::Result<Archive> {
        let ids: Vec<_> = layers.iter().map(|layer| id(layer.0)).collect();
        let paths: Vec<_> = layers.iter().map(|layer| layer.1).collect();
        let config = json!({"architecture": "amd64", "os": "linux", "rootfs": {"diff_ids": ids}});
        let (config, manifest) =
            (config.to_string(), json!([{"Config": "c", "Layers": paths}]).to_string());
        let others = [("c", config.as_bytes()), ("manifest.json", manifest.as_bytes())];
        let mut builder = tar::Builder::new(tempfile::tempfile()?);
        for (path, content) in layers.iter().map(|layer| (layer.1, layer.2)).chain(others) {
            let mut header = tar::Header::new_gnu();
            header.set_size(content.len() as u64);
            if content.is_empty() {
                header.set_entry_type(tar::EntryType::Symlink);
            }
            builder.append_data(&mut header, path, content)?;
        }
        Archive::open(builder.into_inner()?)
    }

    fn content(archive: &Archive, digit: char) -> io::Result<String> {
        let compressed = archive.layers[&id(digit)].compressed(Arc::default())?;
        io::read_to_string(GzDecoder::new(compressed))
    }

    #[test]
    fn reads_legacy_format_with_repeated_layer() {
        let archive = open(&[('a', "1/layer.tar", b"one"), ('a', "2/layer.tar", b"")]).unwrap();
        assert_eq!(content(&archive, 'a').unwrap(), "one");
        assert!(open(&[('a', "1/layer.tar", b"")]).is_err());
    }

    #[test]
    fn compressed_oci_layer_is_not_compressed_again() {
        let mut gzip = Vec::new();
        GzEncoder::new(b"one".as_slice(), Compression::best()).read_to_end(&mut gzip).unwrap();
        let archive = open(&[('a', "blobs/sha256/1", &gzip), ('b', "blobs/sha256/2", ZSTD_MAGIC)]);
        let archive = archive.unwrap();
        assert_eq!(content(&archive, 'a').unwrap(), "one");
        assert!(content(&archive, 'b').unwrap_err().to_string().contains("zstd"));
    }
}
