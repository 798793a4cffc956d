//! A machine: its argument, and the facts that `inspect` in `remote.sh` reports.

use std::net::Ipv4Addr;

use quorate_cli::commands::release::is_older;
use quorate_cli::error::{CliError, Result};
use quorate_objects::names::dns1123_subdomain;

const MIN_GLIBC: &str = "2.28";
const MIN_FREE_MIB: u64 = 1024;
const MAX_CLOCK_SKEW_SECONDS: u64 = 60;

/// `[USER@]HOST[=IP]`.
#[derive(Clone, Debug)]
pub struct Target {
    pub destination: String,
    pub address: Option<Ipv4Addr>,
}

impl Target {
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let (destination, address) = match text.split_once('=') {
            None => (text, None),
            Some((destination, address)) => {
                let address = address.parse().ok().filter(is_routable);
                (destination, Some(address.ok_or("a machine's IPv4 address must follow the =")?))
            }
        };
        // ssh may pass the name to a ProxyCommand's shell.
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "@._-+:/[]%".contains(c);
        if destination.split('@').any(|part| part.is_empty() || part.starts_with('-'))
            || !destination.chars().all(is_plain)
        {
            return Err("expected [USER@]HOST, or an alias from ssh's configuration");
        }
        if destination.matches(':').count() == 1 && !destination.starts_with("ssh://") {
            return Err("write a port as ssh://[USER@]HOST:PORT");
        }
        Ok(Self { destination: destination.to_owned(), address })
    }
}

fn is_routable(ip: &Ipv4Addr) -> bool {
    !(ip.is_loopback()
        || ip.is_link_local()
        || ip.is_unspecified()
        || ip.is_multicast()
        || ip.is_broadcast())
}

/// `NAME=VALUE` lines.
struct Facts<'a>(&'a str);

impl<'a> Facts<'a> {
    fn all(&self, name: &str) -> Vec<&'a str> {
        self.0.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix('=')).collect()
    }

    fn get(&self, name: &str) -> &'a str {
        self.all(name).pop().unwrap_or_default()
    }

    fn has(&self, name: &str) -> bool {
        !self.get(name).is_empty()
    }

    /// What rules the machine out, whatever the others are.
    fn problems(&self, now: i64) -> Vec<String> {
        let mut problems = Vec::from_iter(self.all("problem").into_iter().map(str::to_owned));
        if !self.has("glibc") || is_older(self.get("glibc"), MIN_GLIBC) {
            problems.push(format!("Quorate needs glibc {MIN_GLIBC} or later"));
        }
        let free = self.all("free").into_iter().filter_map(|it| it.parse::<u64>().ok()).min();
        if let Some(free) = free.filter(|free| *free < MIN_FREE_MIB) {
            problems
                .push(format!("/usr or /var/lib has {free} MiB free, and needs {MIN_FREE_MIB}"));
        }
        let skew = now.abs_diff(self.get("time").parse().unwrap_or_default());
        if skew > MAX_CLOCK_SKEW_SECONDS {
            problems.push(format!(
                "its clock differs from this workstation's by {skew} s: synchronize both with NTP"
            ));
        }
        problems
    }

    /// The address to listen on, and the one at which the other machines connect.
    fn addresses(&self, target: &Target, server: Option<Ipv4Addr>) -> Result<[Ipv4Addr; 2]> {
        if let Ok(address) = self.get("address").parse::<Ipv4Addr>() {
            let advertised = self.get("advertised").parse().unwrap_or(address);
            if target.address.is_some_and(|wanted| wanted != advertised) {
                return Err(CliError::local(format!(
                    "its address in the cluster is {advertised}: to change that, run `quorate \
                     set-address` there"
                )));
            }
            return Ok([address, advertised]);
        }
        let own: Vec<Ipv4Addr> = self.all("ip").iter().filter_map(|ip| ip.parse().ok()).collect();
        let only = own.first().copied().filter(|_| own.len() == 1);
        match [target.address, server, only].into_iter().flatten().find(|ip| own.contains(ip)) {
            Some(address) => Ok([address, target.address.unwrap_or(address)]),
            None if own.is_empty() => Err(CliError::local("it needs an IPv4 address")),
            None => Err(CliError::local(format!(
                "it has the addresses {own:?}: choose one with {}=IP",
                target.destination
            ))),
        }
    }
}

/// What `init` or `join` has set up on a machine.
#[derive(Clone, Debug)]
pub struct Member {
    pub cluster: String,
    pub master: bool,
    pub agent: bool,
    /// `init` has run, but its master has not bootstrapped the cluster.
    pub founding: bool,
    /// One of its services does not run.
    pub stopped: bool,
    /// One of its services runs a binary that was replaced on disk.
    pub replaced: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Docker {
    /// Running, or not needed.
    Ready,
    Stopped,
    Missing,
}

#[derive(Clone, Debug)]
pub struct Machine {
    pub destination: String,
    /// Its boot ID. Clones of one image may share their machine ID.
    pub boot: String,
    pub name: String,
    pub address: Ipv4Addr,
    /// Differs from `address` behind 1:1 NAT.
    pub advertised: Ipv4Addr,
    /// As `uname -m` prints it.
    architecture: String,
    uses_rpm: bool,
    /// Of its package, which may be only partly installed. Empty if it has none.
    pub version: String,
    installed: bool,
    pub docker: Docker,
    pub member: Option<Member>,
    /// The cluster of a master's data that is there without settings.
    pub orphaned_data: Option<String>,
}

impl Machine {
    /// `server` is the address that SSH has reached, and `now` this workstation's Unix time.
    pub fn new(target: &Target, server: Option<Ipv4Addr>, facts: &str, now: i64) -> Result<Self> {
        let facts = Facts(facts);
        let mut problems = facts.problems(now);
        let name = facts.get(if facts.has("name") { "name" } else { "hostname" }).to_lowercase();
        if dns1123_subdomain(&name).is_err() {
            problems.push(format!("{name:?} is not a valid node name: change its hostname"));
        }
        let [address, advertised] = match facts.addresses(target, server) {
            Ok(addresses) if problems.is_empty() => addresses,
            other => {
                problems.extend(other.err().map(|error| error.message()));
                let lines = problems.iter().map(|it| format!("{}: {it}", target.destination));
                return Err(CliError::local(Vec::from_iter(lines).join("\n")));
            }
        };
        let is_removed = facts.get("package") == "config-files";
        Ok(Self {
            destination: target.destination.clone(),
            boot: facts.get("boot").to_owned(),
            name,
            address,
            advertised,
            architecture: facts.get("architecture").to_owned(),
            uses_rpm: facts.get("format") == "rpm",
            version: if is_removed { "" } else { facts.get("version") }.to_owned(),
            installed: facts.get("package") == "installed",
            docker: match facts.get("docker") {
                "missing" => Docker::Missing,
                "stopped" => Docker::Stopped,
                _ => Docker::Ready,
            },
            member: facts.has("cluster").then(|| Member {
                cluster: facts.get("cluster").to_owned(),
                master: facts.has("quorate-master"),
                agent: facts.has("quorate-agent"),
                founding: facts.has("founding"),
                stopped: facts.has("stopped"),
                replaced: facts.has("replaced"),
            }),
            orphaned_data: facts.has("data").then(|| facts.get("data").to_owned()),
        })
    }

    /// Its membership in a cluster that has been bootstrapped.
    pub fn joined(&self) -> Option<&Member> {
        self.member.as_ref().filter(|member| !member.founding)
    }

    /// The file that it needs from this release, unless that is installed.
    pub fn package(&self, version: &str) -> Option<String> {
        let file = match (self.uses_rpm, self.architecture.as_str()) {
            (true, architecture) => format!("quorate-{version}-1.{architecture}.rpm"),
            (false, "x86_64") => format!("quorate_{version}_amd64.deb"),
            (false, "aarch64") => format!("quorate_{version}_arm64.deb"),
            (false, other) => format!("quorate_{version}_{other}.deb"),
        };
        (!self.installed || self.version != version).then_some(file)
    }

    /// Its flags for `init` and `join`.
    pub fn flags(&self) -> Vec<String> {
        let mut flags = vec![format!("--address={}", self.address)];
        if self.advertised != self.address {
            flags.push(format!("--advertise-address={}", self.advertised));
        }
        flags
    }
}

#[cfg(test)]
#[path = "machine_test.rs"]
pub mod tests;
