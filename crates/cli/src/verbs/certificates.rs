//! `quorate certificates`

use std::net::IpAddr;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use quorate_objects::names::dns1123_subdomain;
use quorate_objects::net::Ipv4Net;

use crate::error::Result;
use crate::local::pki::{self, Machines};
use crate::machine::parse_name;
use crate::output::print;

/// Makes the certificates of a cluster of several machines: an authority, an administrator's, one
/// for monitoring, and a folder for each master and node, to be copied to its machine. What is
/// there stays, so the same folder serves for machines that come later.
#[derive(Args, Debug)]
pub struct Certificates {
    /// Folder for them; `pki` beside cluster.json is where this command looks for the
    /// administrator's
    #[arg(long)]
    dir: PathBuf,
    /// A master, and the hosts (names or addresses) in its URLs; may be given several times
    #[arg(long = "master", value_name = "NAME=HOST,…", value_parser = parse_master)]
    masters: Vec<(String, Vec<String>)>,
    /// A node; may be given several times
    #[arg(long = "node", value_name = "NAME", value_parser = parse_name)]
    nodes: Vec<String>,
    /// Addresses of services, as the masters' --service-cidr has it
    #[arg(long, default_value = "10.208.0.0/16")]
    service_cidr: Ipv4Net,
}

impl Certificates {
    pub fn run(self) -> Result<ExitCode> {
        let Self { dir, masters, nodes, service_cidr: services } = self;
        let machines = Machines { masters, nodes, services };
        let made = pki::add(&dir, &machines)?;
        for name in &made {
            print::line(&format!("{}.crt", dir.join(name).display()))?;
        }
        for (name, _) in &machines.masters {
            let file = format!("{name}/master");
            if !made.contains(&file) {
                let file = dir.join(file);
                eprintln!("{}.crt stays as it is; remove its key for a new one", file.display());
            }
        }
        Ok(ExitCode::SUCCESS)
    }
}

fn parse_master(text: &str) -> Result<(String, Vec<String>), String> {
    let (name, hosts) =
        text.split_once('=').ok_or_else(|| format!("{text:?}: expected NAME=HOST"))?;
    let host = |host: &str| match host.parse::<IpAddr>() {
        Ok(address) => Ok(address.to_string()),
        Err(_) => dns1123_subdomain(&host.to_lowercase())
            .map(|()| host.to_owned())
            .map_err(|_| format!("{host:?} is not the host of a URL, without scheme and port")),
    };
    Ok((parse_name(name)?, hosts.split(',').map(host).collect::<Result<_, _>>()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn masters_have_hosts() {
        let (name, hosts) = parse_master("m1=192.0.2.1,m1.example").unwrap();
        assert_eq!((name.as_str(), hosts.join(" ").as_str()), ("m1", "192.0.2.1 m1.example"));
        for wrong in ["m1", "m1=", "=a", "../m1=a", "m1=https://a:7001", "m1=a:7001", "m1=a,"] {
            assert!(parse_master(wrong).is_err(), "{wrong}");
        }
    }
}
