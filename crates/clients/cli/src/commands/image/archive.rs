//! Reader of `docker save` archives. The legacy format and the OCI layout of Docker 25 and later
//! both have a `manifest.json` that names the configuration and the layers. Further platforms of
//! an image of the containerd store are only in the OCI index.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read, Seek as _};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use flate2::Compression;
use flate2::read::GzEncoder;
use quorate_objects::pushed_image::{Config, Digest, MAX_CONFIG_BYTES};
use ring::digest::{SHA256, digest};
use serde::Deserialize;
use serde_json::Value;

use crate::json::{list, text};

const GZIP_MAGIC: &[u8] = &[0x1f, 0x8b];
const ZSTD_MAGIC: &[u8] = &[0x28, 0xb5, 0x2f, 0xfd];
/// Nearly as small as the default of 6, and about twice as fast.
const GZIP_LEVEL: u32 = 3;
/// Limit on the indexes and manifests that are read of one archive.
const MAX_DOCUMENTS: usize = 256;
/// Prefix of the annotations that have a registry's host as key, and its repositories as value.
const SOURCE_ANNOTATION: &str = "containerd.io/distribution.source.";
/// Unlike another pull, a build fetches the layers that are only there in unpacked form.
pub const REFETCH_REMEDY: &str = "Docker's containerd image store does not download layers that it \
    has unpacked for another image. To download them, run `echo FROM IMAGE | DOCKER_BUILDKIT=1 \
    docker build -`, where IMAGE is the name under which this image, or its base image, was pulled";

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
                "it has a zstd-compressed layer; convert it with `echo FROM IMAGE | docker build -t \
                 IMAGE --output type=image,compression=gzip,force-compression=true -`",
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
    pub architecture: String,
    /// By the digest of their uncompressed content.
    pub layers: HashMap<String, Section>,
}

impl Archive {
    /// Indexes the images of an archive, its default platform first. Blocks on disk I/O.
    pub fn open(file: File) -> io::Result<Vec<Self>> {
        let files = files(file)?;
        let mut manifests: Vec<Manifest> = match read(&files, "manifest.json") {
            Ok(json) => serde_json::from_slice::<Option<_>>(&json)?.unwrap_or_default(),
            Err(_) => Vec::new(),
        };
        manifests.truncate(1);
        manifests.extend(indexed(&files));
        // An index also lists the platforms that were never pulled.
        let (mut all, mut problem) = (Vec::<Self>::new(), None);
        for manifest in &manifests {
            match Self::of(&files, manifest) {
                Ok(image) if all.iter().any(|known| known.config == image.config) => {}
                Ok(image) => all.push(image),
                Err(error) => problem = problem.or(Some(error)),
            }
        }
        if all.is_empty() { Err(problem.unwrap_or_else(|| missing("an image"))) } else { Ok(all) }
    }

    fn of(files: &Files, manifest: &Manifest) -> io::Result<Self> {
        let json = read(files, &manifest.config)?;
        let config = Config::parse(&json).map_err(io::Error::other)?;
        // A layer that occurs again is a symbolic link to its first occurrence.
        let paths = config.layers().iter().zip(manifest.layers.iter().flatten());
        let layers: HashMap<String, Section> = paths
            .filter_map(|(id, path)| Some((id.to_string(), files.get(path)?.clone())))
            .collect();
        match config.layers().iter().find(|id| !layers.contains_key(id.as_str())) {
            Some(id) => Err(missing(&format!("the layer {id}"))),
            None => {
                Ok(Self { config: json.into(), architecture: config.architecture.clone(), layers })
            }
        }
    }

    /// The image's digest in the cluster.
    pub fn digest(&self) -> Digest {
        Digest::from_hash(digest(&SHA256, &self.config).as_ref())
    }
}

/// The archive's files by path.
type Files = HashMap<String, Section>;

fn files(mut file: File) -> io::Result<Files> {
    file.rewind()?;
    let file = Arc::new(file);
    let mut found = HashMap::new();
    for entry in tar::Archive::new(&*file).entries_with_seek()? {
        let entry = entry?;
        if entry.header().entry_type().is_file() {
            let (offset, bytes) = (entry.raw_file_position(), entry.size());
            let section =
                Section { file: Arc::clone(&file), offset, bytes, progress: Arc::default() };
            found.insert(String::from_utf8_lossy(&entry.path_bytes()).into_owned(), section);
        }
    }
    Ok(found)
}

/// The repositories that the containerd store has noted for the image, as `HOST/PATH` without a
/// port. Blocks on disk I/O.
pub fn repositories(file: File) -> io::Result<Vec<String>> {
    let index: Value = serde_json::from_slice(&read(&files(file)?, "index.json")?)?;
    let mut found = Vec::new();
    for (key, paths) in index["manifests"][0]["annotations"].as_object().into_iter().flatten() {
        if let Some((host, paths)) = key.strip_prefix(SOURCE_ANNOTATION).zip(paths.as_str()) {
            found.extend(paths.split(',').map(|path| format!("{host}/{path}")));
        }
    }
    Ok(found)
}

fn missing(what: &str) -> io::Error {
    io::Error::other(format!("Docker's archive lacks {what}\n  {REFETCH_REMEDY}."))
}

fn read(files: &Files, name: &str) -> io::Result<Vec<u8>> {
    files.get(name).ok_or_else(|| missing(name))?.head(MAX_CONFIG_BYTES + 1)
}

/// The manifests that the OCI index leads to, except those of other systems and of attestations.
fn indexed(files: &Files) -> Vec<Manifest> {
    let path = |entry: &Value| format!("blobs/{}", text(entry, "/digest").replace(':', "/"));
    let (mut pending, mut found) = (vec!["index.json".to_owned()], Vec::new());
    for _ in 0..MAX_DOCUMENTS {
        let Some(name) = pending.pop() else { break };
        let Ok(json) = read(files, &name) else { continue };
        let document: Value = serde_json::from_slice(&json).unwrap_or_default();
        let is_linux = |entry: &&Value| matches!(text(entry, "/platform/os"), "" | "linux");
        pending.extend(list(&document, "/manifests").iter().rev().filter(is_linux).map(path));
        if let Some(config) = document.get("config") {
            let layers = Some(list(&document, "/layers").iter().map(path).collect());
            found.push(Manifest { config: path(config), layers });
        }
    }
    found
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
        let files = layers.iter().map(|layer| (layer.1, layer.2)).chain(others);
        Ok(Archive::open(pack(files)?)?.remove(0))
    }

    fn pack<'a>(files: impl Iterator<Item = (&'a str, &'a [u8])>) -> io::Result<File> {
        let mut builder = tar::Builder::new(tempfile::tempfile()?);
        for (path, content) in files {
            let mut header = tar::Header::new_gnu();
            header.set_size(content.len() as u64);
            if content.is_empty() {
                header.set_entry_type(tar::EntryType::Symlink);
            }
            builder.append_data(&mut header, path, content)?;
        }
        builder.into_inner()
    }

    fn content(archive: &Archive, digit: char) -> io::Result<String> {
        let compressed = archive.layers[&id(digit)].compressed(Arc::default())?;
        io::read_to_string(GzDecoder::new(compressed))
    }

    #[test]
    fn reads_legacy_format_with_repeated_layer() {
        let archive = open(&[('a', "1/layer.tar", b"one"), ('a', "2/layer.tar", b"")]).unwrap();
        assert_eq!(content(&archive, 'a').unwrap(), "one");
    }

    #[test]
    fn a_missing_layer_is_reported_with_its_cause_and_remedy() {
        let error = open(&[('a', "1/layer.tar", b"")]).err().unwrap().to_string();
        assert!(error.contains(&id('a')) && error.contains(REFETCH_REMEDY), "{error}");
    }

    #[test]
    fn finds_the_repositories_of_a_pulled_image() {
        let of = |annotations: Value| {
            let index = json!({"manifests": [{"annotations": annotations}]}).to_string();
            repositories(pack([("index.json", index.as_bytes())].into_iter()).unwrap()).unwrap()
        };
        assert!(of(json!({"io.containerd.image.name": "docker.io/library/a:1"})).is_empty());
        let pulled = of(json!({"containerd.io/distribution.source.docker.io": "library/a,b/c"}));
        assert_eq!(pulled, ["docker.io/library/a", "docker.io/b/c"]);
    }

    #[test]
    fn finds_complete_platforms_of_an_index() {
        let config = |cpu: &str| json!({"architecture": cpu, "os": "linux", "rootfs": {}});
        let entries = ["x:m1", "x:absent", "x:m2"].map(|name| json!({"digest": name}));
        let files = [
            ("manifest.json", json!([{"Config": "blobs/x/c2"}])),
            ("index.json", json!({"manifests": [{"digest": "x:list"}]})),
            ("blobs/x/list", json!({"manifests": entries})),
            ("blobs/x/m1", json!({"config": {"digest": "x:c1"}})),
            ("blobs/x/m2", json!({"config": {"digest": "x:c2"}})),
            ("blobs/x/c1", config("amd64")),
            ("blobs/x/c2", config("arm64")),
        ];
        let files = files.map(|(path, json)| (path, json.to_string()));
        let file = pack(files.iter().map(|(path, json)| (*path, json.as_bytes()))).unwrap();
        let all = Archive::open(file).unwrap();
        let found: Vec<&str> = all.iter().map(|it| it.architecture.as_str()).collect();
        assert_eq!(found, ["arm64", "amd64"]);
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
