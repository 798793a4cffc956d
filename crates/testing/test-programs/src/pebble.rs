//! Pebble, Let's Encrypt's ACME server for tests, with a DNS server of its own. It validates HTTP-01
//! challenges on port 80, and resolves only the names that the test has added.

use std::ffi::OsString;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result};
use quorate_testkit::Certificates;
use quorate_testkit::host::Host;
use quorate_testkit::process::run;
use quorate_testkit::wait_for;
use serde_json::{Value, json};

use crate::daemon::Daemon;

const ACME_PORT: u16 = 14000;
const MANAGEMENT_PORT: u16 = 15000;
const DNS_PORT: u16 = 8053;
const DNS_MANAGEMENT_PORT: u16 = 8055;
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Turns off Pebble's random delays, nonce rejections and reuse of authorizations.
const ENVIRONMENT: [&str; 3] =
    ["PEBBLE_VA_NOSLEEP=1", "PEBBLE_WFE_NONCEREJECT=0", "PEBBLE_AUTHZREUSE=0"];

/// A running CA. Dropping it stops it.
#[derive(Debug)]
pub struct Pebble {
    address: Ipv4Addr,
    tls: Certificates,
    root_file: String,
    log: PathBuf,
    server: Daemon,
    dns: Daemon,
}

impl Pebble {
    /// The external account that a registration must name.
    pub const EAB_KEY_ID: &str = "test";
    /// Its HMAC key, in base64url.
    pub const EAB_KEY: &str = "0123456789abcdef0123456789abcdef0123456789abcd-_";

    /// Starts it on `address`, which belongs to `host` or else to this machine. Its files go into a
    /// new directory below `dir`, and its certificates are valid for `lifetime`.
    pub async fn start(
        dir: &Path,
        host: Option<&Host>,
        address: Ipv4Addr,
        lifetime: Duration,
    ) -> Result<Self> {
        let dir = dir.join(format!("pebble-{:08x}", rand::random::<u32>()));
        std::fs::create_dir_all(&dir)?;
        let tls = Certificates::issue(&dir.join("pki"), &address.to_string()).await?;
        let config = json!({"pebble": {
            "listenAddress": format!("{address}:{ACME_PORT}"),
            "managementListenAddress": format!("{address}:{MANAGEMENT_PORT}"),
            "certificate": tls.cert,
            "privateKey": tls.key,
            "externalAccountBindingRequired": true,
            "externalAccountMACKeys": {(Self::EAB_KEY_ID): Self::EAB_KEY},
            "httpPort": 80,
            "tlsPort": 443,
            "certificateValidityPeriod": lifetime.as_secs(),
        }});
        let config_file = dir.join("config.json").display().to_string();
        std::fs::write(&config_file, config.to_string())?;

        let (dns_flag, management_flag) = (
            format!("-dns01={address}:{DNS_PORT}"),
            format!("-management={address}:{DNS_MANAGEMENT_PORT}"),
        );
        let off = ["-http01=", "-https01=", "-tlsalpn01=", "-defaultIPv4=", "-defaultIPv6="];
        let mut args = vec!["pebble-challtestsrv", dns_flag.as_str(), management_flag.as_str()];
        args.extend(off);
        let dns = launch(host, &args, dir.join("dns.log"))?;
        let (resolver, log) = (format!("{address}:{DNS_PORT}"), dir.join("pebble.log"));
        let args = ["pebble", "-config", config_file.as_str(), "-dnsserver", resolver.as_str()];
        let server = launch(host, &args, log.clone())?;

        let root_file = dir.join("root.crt").display().to_string();
        let pebble = Self { address, tls, root_file, log, server, dns };
        let root = format!("https://{address}:{MANAGEMENT_PORT}/roots/0");
        let ready = async || {
            pebble.add_host("ready.test", &[address]).await?;
            curl(&["--cacert", pebble.ca_file(), "-o", pebble.root_file(), root.as_str()]).await
        };
        let started = wait_for("Pebble serves", START_TIMEOUT, ready).await;
        started
            .with_context(|| format!("{}{}", pebble.server.log_tail(), pebble.dns.log_tail()))?;
        Ok(pebble)
    }

    /// Makes the CA resolve `name` to `addresses`.
    pub async fn add_host(&self, name: &str, addresses: &[Ipv4Addr]) -> Result<()> {
        self.add_record("a", json!({"host": name, "addresses": addresses})).await
    }

    /// Makes the CA resolve `name` to an IPv6 address.
    pub async fn add_ipv6_host(&self, name: &str, address: Ipv6Addr) -> Result<()> {
        self.add_record("aaaa", json!({"host": name, "addresses": [address]})).await
    }

    async fn add_record(&self, kind: &str, record: Value) -> Result<()> {
        let url = format!("http://{}:{DNS_MANAGEMENT_PORT}/add-{kind}", self.address);
        curl(&["-d", record.to_string().as_str(), url.as_str()]).await
    }

    /// The URL of its directory.
    #[must_use]
    pub fn directory(&self) -> String {
        format!("https://{}:{ACME_PORT}/dir", self.address)
    }

    /// The certificate that verifies the directory's server.
    #[must_use]
    pub fn ca_file(&self) -> &str {
        &self.tls.ca
    }

    /// The root of the certificates that it issues.
    #[must_use]
    pub fn root_file(&self) -> &str {
        &self.root_file
    }

    /// Everything that the CA has logged.
    #[must_use]
    pub fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// How many orders it has accepted.
    #[must_use]
    pub fn orders(&self) -> usize {
        self.log().matches("Added order ").count()
    }
}

fn launch(host: Option<&Host>, args: &[&str], log: PathBuf) -> Result<Daemon> {
    let command = host.map_or_else(|| tokio::process::Command::new("env"), |it| it.command("env"));
    let command = command.as_std();
    let mut all: Vec<OsString> = command.get_args().map(OsString::from).collect();
    all.extend(ENVIRONMENT.map(OsString::from));
    all.extend(args.iter().map(OsString::from));
    Daemon::start(Path::new(command.get_program()), &all, log)
}

async fn curl(args: &[&str]) -> Result<()> {
    let common = ["-fsS", "--noproxy", "*", "--max-time", "5"];
    run("curl", &[common.as_slice(), args].concat(), &[], None).await?.ok().map(drop)
}
