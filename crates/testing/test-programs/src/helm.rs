//! Wrapper that runs the real Helm binary against a test cluster.

use std::ffi::OsStr;
use std::path::PathBuf;

use anyhow::Result;
use quorate_testkit::TestCluster;
use quorate_testkit::process::{Output, run};

use crate::pinned;

/// Helm, talking to one cluster.
#[derive(Clone, Debug)]
pub struct Helm {
    program: PathBuf,
    kubeconfig: PathBuf,
    home: PathBuf,
}

impl Helm {
    /// The one that `tools/install/get.sh helm` has installed, or that QUORATE_HELM names.
    pub fn open(cluster: &TestCluster) -> Result<Self> {
        let program = pinned::program("helm")?;
        let home = cluster.dir().join("helm-home");
        std::fs::create_dir_all(&home)?;
        Ok(Self { program, kubeconfig: cluster.kubeconfig(), home })
    }

    pub async fn run(&self, args: &[&str]) -> Result<Output> {
        let env: [(&str, &OsStr); 2] =
            [("KUBECONFIG", self.kubeconfig.as_ref()), ("HOME", self.home.as_ref())];
        run(&self.program, args, &env, None).await
    }

    /// Standard output of a command that must succeed.
    pub async fn ok(&self, args: &[&str]) -> Result<String> {
        self.run(args).await?.ok()
    }
}
