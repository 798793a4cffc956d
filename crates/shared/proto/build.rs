//! Compiles every file below `proto/` without an installed protoc.

use std::error::Error;
use std::path::{Path, PathBuf};

use protox::prost_reflect::prost_types::field_descriptor_proto::Type;

/// Public APIs, described to clients by gRPC reflection.
const PUBLIC: &[&str] = &["quorate/v1", "etcd"];
/// Between masters, and between an agent and its node's CSI drivers and device plugins.
const INTERNAL: &[&str] = &["quorate/peer/v1", "csi", "deviceplugin"];

fn main() -> Result<(), Box<dyn Error>> {
    // Asked when it runs: checkouts that share a target directory share this program, too.
    let root = PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?).join("../../../proto");
    println!("cargo::rerun-if-changed={}", root.display());
    generate(&root, PUBLIC, Some("public.bin"))?;
    generate(&root, INTERNAL, None)?;
    describe(&root, "kubernetes")
}

/// Writes the descriptors of a folder whose messages need no code, only their field numbers.
fn describe(root: &Path, folder: &str) -> Result<(), Box<dyn Error>> {
    use prost::Message as _;
    let set = protox::compile(proto_files(&root.join(folder))?, [root])?;
    let out = PathBuf::from(std::env::var("OUT_DIR")?).join(format!("{folder}.bin"));
    Ok(std::fs::write(out, set.encode_to_vec())?)
}

fn proto_files(folder: &Path) -> std::io::Result<Vec<PathBuf>> {
    let entries: Result<Vec<_>, _> = std::fs::read_dir(folder)?.collect();
    let mut files: Vec<PathBuf> = entries?.into_iter().map(|entry| entry.path()).collect();
    files.retain(|path| path.extension().is_some_and(|extension| extension == "proto"));
    files.sort();
    Ok(files)
}

fn generate(
    root: &Path,
    folders: &[&str],
    descriptors: Option<&str>,
) -> Result<(), Box<dyn Error>> {
    let mut files: Vec<PathBuf> = Vec::new();
    for folder in folders {
        files.extend(proto_files(&root.join(folder))?);
    }
    let mut set = protox::compile(&files, [root])?;
    if let Some(name) = descriptors {
        use prost::Message as _;
        let out = PathBuf::from(std::env::var("OUT_DIR")?).join(name);
        std::fs::write(out, set.encode_to_vec())?;
    }
    // On the wire a message in a field is its bytes. So a master encodes an event or a route once, and
    // not for each receiver.
    let shared = [".mvccpb.Event", ".quorate.v1.NodeRoute"];
    let files =
        set.file.iter_mut().filter(|file| matches!(file.package(), "etcdserverpb" | "quorate.v1"));
    let fields = files.flat_map(|file| &mut file.message_type).flat_map(|of| &mut of.field);
    for field in fields.filter(|field| shared.contains(&field.type_name())) {
        field.set_type(Type::Bytes);
        field.type_name = None;
    }
    // Unboxed, these would double the size of every message to an agent.
    let builder = tonic_prost_build::configure()
        .boxed(".quorate.v1.StreamRequest.kind.fault")
        .boxed(".quorate.v1.StreamRequest.kind.log_archive");
    builder.bytes(".").codec_path("crate::codec::Codec").compile_fds(set)?;
    Ok(())
}
