//! The test machines of `tests/machines/machines.sh`, with a release tarball to install on them.

use std::ops::Deref;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
pub use quorate_testkit::machines::TIMEOUT;
use quorate_testkit::{machines, process};

/// Where every machine finds the tarball of the binary under test.
pub const TARBALL: &str = "/srv/shared/quorate.tar";

/// A path in the repository.
pub fn source(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

/// Unpacks a layer for test machines, and returns its directory.
pub async fn debian_layer(name: &str) -> Result<PathBuf> {
    let script = source("tools/install/debian.sh");
    let paths = process::run_within(TIMEOUT, script, &[name], &[], None).await?.ok()?;
    paths.lines().next().map(PathBuf::from).context("the script printed no path")
}

/// A lab that shares [`TARBALL`].
pub struct Lab(machines::Lab);

impl Lab {
    pub async fn start() -> Result<Self> {
        let lab = Self(machines::Lab::start(&source(""))?);
        let binary = process::binary()?;
        let pack = source("tests/tests/e2e/install/operations/tarball.sh");
        process::run(pack, &[binary.clone(), lab.tarball()], &[], None).await?.ok()?;
        lab.share(&lab.tarball(), "quorate.tar").await?;
        lab.share_libraries(&binary).await?;
        Ok(lab)
    }

    /// The tarball's path outside the lab.
    pub fn tarball(&self) -> PathBuf {
        self.scratch.path().join("quorate.tar")
    }
}

impl Deref for Lab {
    type Target = machines::Lab;

    fn deref(&self) -> &machines::Lab {
        &self.0
    }
}
