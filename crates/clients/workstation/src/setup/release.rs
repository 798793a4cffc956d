//! Release downloads, verified against the signed checksums. Like `install.sh`, it runs curl or wget,
//! and openssl, so the same proxy settings and CAs apply.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use std::{fs, io};

use quorate_cli::error::{CliError, Result};
use ring::digest::{SHA256, digest};
use tokio::io::AsyncReadExt as _;
use tokio::process::Command;
use tokio::time::timeout;

const SUMS: &str = "SHA256SUMS";
const SIGNATURE: &str = "SHA256SUMS.sig";
const MAX_INDEX_BYTES: u64 = 1 << 20;
const MAX_PACKAGE_BYTES: u64 = 1 << 30;
pub const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1800);
const VERIFY_TIMEOUT: Duration = Duration::from_secs(30);

/// A release directory whose signature is valid.
pub struct Release {
    url: String,
    sums: String,
    pub version: String,
}

pub fn parse_url(text: &str) -> Result<String, &'static str> {
    if !text.starts_with("https://") && !text.starts_with("http://") {
        return Err("must be an https:// or http:// URL");
    }
    Ok(text.trim_end_matches('/').to_owned())
}

/// A file that `install.sh` has recorded, as the default of `flag`.
fn recorded(name: &str, flag: &str) -> Result<PathBuf> {
    let binary = std::env::current_exe()?.canonicalize()?;
    let path = binary.ancestors().nth(2).map(|it| it.join("share/quorate/release").join(name));
    path.filter(|path| path.exists()).ok_or_else(|| {
        CliError::local(format!("pass {flag}: no release's install.sh has installed this program"))
    })
}

impl Release {
    pub async fn open(url: Option<String>, key: Option<PathBuf>, scratch: &Path) -> Result<Self> {
        let url = match url {
            Some(url) => url,
            None => fs::read_to_string(recorded("url", "--release URL")?)?.trim().to_owned(),
        };
        let key = key.map_or_else(|| recorded("key.pem", "--release-key FILE"), Ok)?;
        if !key.is_file() {
            return Err(CliError::local(format!("--release-key: no file {}", key.display())));
        }
        let mut release = Self { url, sums: String::new(), version: String::new() };
        for name in [SUMS, SIGNATURE] {
            fs::write(scratch.join(name), release.fetch(name, MAX_INDEX_BYTES).await?)?;
        }
        release.verify(&key, scratch).await?;
        release.sums = fs::read_to_string(scratch.join(SUMS))?;
        let version = release.download("VERSION").await?;
        release.version = String::from_utf8_lossy(&version).trim().to_owned();
        Ok(release)
    }

    async fn verify(&self, key: &Path, scratch: &Path) -> Result<()> {
        let mut openssl = Command::new("openssl");
        openssl.args(["dgst", "-sha256", "-verify"]).arg(key).arg("-signature");
        openssl.args([scratch.join(SIGNATURE), scratch.join(SUMS)]).kill_on_drop(true);
        match timeout(VERIFY_TIMEOUT, openssl.output()).await.unwrap_or_else(|it| Err(it.into())) {
            Ok(output) if output.status.success() => Ok(()),
            Ok(_) => Err(CliError::local(format!(
                "{}/{SUMS} is not signed with the key {}: ask the release's publisher",
                self.url,
                key.display()
            ))),
            Err(error) => Err(CliError::local(format!("cannot run openssl: {error}"))),
        }
    }

    pub fn checksum(&self, name: &str) -> Result<&str> {
        let sum = self.sums.lines().find_map(|line| line.strip_suffix(name)?.strip_suffix("  "));
        sum.ok_or_else(|| CliError::local(format!("the release at {} has no {name}", self.url)))
    }

    pub async fn download(&self, name: &str) -> Result<Vec<u8>> {
        let expected = self.checksum(name)?;
        let bytes = self.fetch(name, MAX_PACKAGE_BYTES).await?;
        if hex::encode(digest(&SHA256, &bytes)) != expected {
            return Err(CliError::local(format!(
                "{}/{name} does not match its signed checksum: retry, or ask the release's publisher",
                self.url
            )));
        }
        Ok(bytes)
    }

    async fn fetch(&self, name: &str, limit: u64) -> Result<Vec<u8>> {
        let url = format!("{}/{name}", self.url);
        let result = timeout(TRANSFER_TIMEOUT, Box::pin(get(&url, limit))).await;
        result
            .unwrap_or_else(|elapsed| Err(elapsed.into()))
            .map_err(|error| CliError::local(format!("cannot download {url}: {error}")))
    }
}

async fn get(url: &str, limit: u64) -> io::Result<Vec<u8>> {
    let spawn = |program: &str, flags: &str| {
        let mut command = Command::new(program);
        command.args(flags.split(' ')).args(["--", url]).kill_on_drop(true);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()
    };
    let mut child = spawn("curl", "-fsSLg --connect-timeout 20 --speed-time 30")
        .or_else(|_| spawn("wget", "-nv -T 30 -t 1 -O -"))
        .map_err(|_| io::Error::other("install curl or wget"))?;
    let mut bytes = Vec::new();
    if let Some(stdout) = child.stdout.take() {
        stdout.take(limit + 1).read_to_end(&mut bytes).await?;
    }
    if bytes.len() as u64 > limit {
        return Err(io::Error::other(format!("it is larger than {limit} bytes")));
    }
    let output = child.wait_with_output().await?;
    if !output.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned()));
    }
    Ok(bytes)
}
