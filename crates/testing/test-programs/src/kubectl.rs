//! Wrapper that runs real kubectl binaries, of several versions, against a test cluster.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result};
use quorate_testkit::TestCluster;
use quorate_testkit::process::{self, Output};
use tokio::process::{Child, Command};

use crate::pinned;

/// Environment variable with more kubectl binaries, as colon-separated paths.
const EXTRA_BINARIES_ENV: &str = "QUORATE_KUBECTL";

/// One kubectl, talking to one cluster.
#[derive(Clone, Debug)]
pub struct Kubectl {
    program: PathBuf,
    kubeconfig: PathBuf,
    home: PathBuf,
    /// `1.37`
    pub version: String,
}

impl Kubectl {
    /// All that are to be tested: those in `tools/install/versions`, and those
    /// that QUORATE_KUBECTL names; the newest first.
    pub async fn all(cluster: &TestCluster) -> Result<Vec<Self>> {
        let mut programs =
            vec![pinned::program("kubectl-current")?, pinned::program("kubectl-previous")?];
        let more = std::env::var_os(EXTRA_BINARIES_ENV).unwrap_or_default();
        programs.extend(std::env::split_paths(&more).filter(|path| !path.as_os_str().is_empty()));
        let mut all = Vec::new();
        for program in programs {
            all.push(Self::open(&program, cluster).await?);
        }
        all.sort_by_key(|kubectl| std::cmp::Reverse(kubectl.minor()));
        Ok(all)
    }

    /// The newest one.
    pub async fn newest(cluster: &TestCluster) -> Result<Self> {
        Self::all(cluster).await?.into_iter().next().context("kubectl not found")
    }

    async fn open(program: &Path, cluster: &TestCluster) -> Result<Self> {
        let mut kubectl = Self {
            program: program.to_owned(),
            kubeconfig: cluster.kubeconfig(),
            home: cluster.dir().join("kubectl-home"),
            version: String::new(),
        };
        std::fs::create_dir_all(&kubectl.home)?;
        let version = kubectl.run(&["version", "--client", "-o", "json"]).await?.json()?;
        let part = |name: &str| version["clientVersion"][name].as_str().map(str::to_owned);
        let parts = part("major").zip(part("minor"));
        let (major, minor) =
            parts.with_context(|| format!("kubectl reported no client version: {version}"))?;
        kubectl.version = format!("{major}.{}", minor.trim_end_matches('+'));
        Ok(kubectl)
    }

    /// The same kubectl with another kubeconfig, given as text: another user, or another server.
    pub fn with_kubeconfig(&self, text: &str) -> Result<Self> {
        let mut file = tempfile::Builder::new().prefix("kubeconfig-").tempfile_in(&self.home)?;
        std::io::Write::write_all(&mut file, text.as_bytes())?;
        // It goes with the cluster's directory.
        let (_, kubeconfig) = file.keep()?;
        Ok(Self { kubeconfig, ..self.clone() })
    }

    /// The minor version: 37 of 1.37.
    #[must_use]
    pub fn minor(&self) -> u32 {
        self.version.split('.').nth(1).and_then(|minor| minor.parse().ok()).unwrap_or(0)
    }

    /// Its caches of what is served are this cluster's.
    fn environment(&self) -> [(&'static str, PathBuf); 3] {
        let (home, cache) = (self.home.clone(), self.home.join(&self.version));
        [("KUBECONFIG", self.kubeconfig.clone()), ("HOME", home), ("KUBECACHEDIR", cache)]
    }

    /// A command that can be changed before it runs.
    #[must_use]
    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command
            .args(args)
            .envs(self.environment())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        command
    }

    pub async fn run(&self, args: &[&str]) -> Result<Output> {
        self.run_with(args, None).await
    }

    /// Runs a command that reads `stdin`.
    pub async fn run_with(&self, args: &[&str], stdin: Option<&str>) -> Result<Output> {
        let env = self.environment();
        let env = env.each_ref().map(|(name, path)| (*name, path.as_os_str()));
        let output = process::run(&self.program, args, &env, stdin).await?;
        Ok(Output { command: format!("kubectl({}) {}", self.version, args.join(" ")), ..output })
    }

    /// Standard output of a command that must succeed.
    pub async fn ok(&self, args: &[&str]) -> Result<String> {
        self.run(args).await?.ok()
    }

    /// Creates or changes what a manifest says.
    pub async fn apply(&self, manifest: &str) -> Result<String> {
        self.run_with(&["apply", "-f", "-"], Some(manifest)).await?.ok()
    }

    /// Starts a command that runs on until it is dropped.
    pub fn spawn(&self, args: &[&str]) -> Result<Child> {
        self.command(args)
            .spawn()
            .with_context(|| format!("failed to run kubectl {}", args.join(" ")))
    }
}
