//! Wrapper that runs the real Helm binary against a test cluster.

use std::ffi::OsStr;
use std::path::PathBuf;

use anyhow::Result;

use crate::cluster::TestCluster;
use crate::process::{Output, installed, run};

/// The version that `deploy/install-helm.sh` installs.
const VERSION: &str = "3.17.3";

/// Helm, talking to one cluster.
#[derive(Clone, Debug)]
pub struct Helm {
    program: PathBuf,
    kubeconfig: PathBuf,
    home: PathBuf,
}

impl Helm {
    /// The one that `deploy/install-helm.sh` has installed, or that QUORATE_HELM names.
    ///
    /// # Errors
    /// When there is none.
    pub fn open(cluster: &TestCluster) -> Result<Self> {
        let cache_path = format!("quorate-helm/helm-{VERSION}");
        let program = installed("QUORATE_HELM", &cache_path, "install-helm.sh")?;
        let home = cluster.dir().join("helm-home");
        std::fs::create_dir_all(&home)?;
        Ok(Self { program, kubeconfig: cluster.kubeconfig(), home })
    }

    /// Runs a command to its end.
    ///
    /// # Errors
    /// When it cannot be run, or does not end.
    pub async fn run(&self, args: &[&str]) -> Result<Output> {
        let env: [(&str, &OsStr); 2] =
            [("KUBECONFIG", self.kubeconfig.as_ref()), ("HOME", self.home.as_ref())];
        run(&self.program, args, &env, None).await
    }

    /// Standard output of a command that must succeed.
    ///
    /// # Errors
    /// When it does not.
    pub async fn ok(&self, args: &[&str]) -> Result<String> {
        self.run(args).await?.ok()
    }
}
