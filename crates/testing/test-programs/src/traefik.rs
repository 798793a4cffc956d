//! The Traefik addon, with an image that is built from the real binary without a registry.

use std::os::unix::fs::symlink;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use quorate_testkit::docker::Daemon;
use quorate_testkit::process::run;

use crate::pinned;

const MANIFEST: &str = include_str!("../../../../deploy/addons/traefik.yaml");
/// How the manifest names the official image, up to its version.
const OFFICIAL_IMAGE: &str = "image: traefik:v";
const TEST_REPOSITORY: &str = "quorate-test-traefik";
/// conda-forge's build needs no shared library, but is started by one of these.
const LOADERS: [&str; 2] = ["lib64/ld-linux-x86-64.so.2", "lib/ld-linux-aarch64.so.1"];

/// The shipped manifest, with the image of [`build_image`] in place of the official one.
#[must_use]
pub fn manifest() -> String {
    MANIFEST.replace(OFFICIAL_IMAGE, &format!("image: {TEST_REPOSITORY}:"))
}

/// The name of the image that [`build_image`] builds.
pub fn image() -> Result<String> {
    Ok(format!("{TEST_REPOSITORY}:{}", version()?))
}

fn version() -> Result<&'static str> {
    let version = MANIFEST.lines().find_map(|line| line.trim().strip_prefix(OFFICIAL_IMAGE));
    version.context("the manifest names no Traefik image")
}

/// Builds an image for each daemon from the pinned binary, or the one that QUORATE_TRAEFIK names.
pub async fn build_image(daemons: &[Daemon]) -> Result<()> {
    let version = version()?;
    ensure!(
        pinned::version("traefik") == Some(version),
        "tools/install/versions lacks Traefik {version}"
    );
    let program = pinned::program("traefik")?;

    let temp = tempfile::tempdir().context("failed to create the image's build directory")?;
    symlink(program.canonicalize()?, temp.path().join("traefik"))?;
    let dir = temp.path().display().to_string();
    let archive = format!("{dir}/rootfs.tar");
    let mut args = vec!["-chf", archive.as_str(), "-C", dir.as_str(), "traefik", "-C", "/"];
    args.extend(LOADERS.into_iter().filter(|loader| Path::new("/").join(loader).exists()));
    run("tar", &args, &[], None).await?.ok()?;

    let image = image()?;
    let entrypoint = r#"ENTRYPOINT ["/traefik"]"#;
    let import = ["import", "--change", entrypoint, &archive, &image];
    for daemon in daemons {
        daemon.run(&import).await?;
    }
    Ok(())
}
