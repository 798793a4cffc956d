//! The `certificates` command: generates the CA and the certificates for a multi-machine cluster
//! that is set up without `init` and `join`.

use std::net::IpAddr;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use quorate_cli::error::Result;
use quorate_cli::output::print;
use quorate_encryption::KEY_FILE;
use quorate_objects::names::dns1123_subdomain;
use quorate_objects::net::Ipv4Net;

use crate::local::pki::{self, Machines};
use crate::machine::parse_name;

/// Arguments of `quorate certificates`.
#[derive(Args, Debug)]
pub struct Certificates {
    /// Output directory. The CLI reads the administrator's certificate from `pki` next to
    /// cluster.json
    #[arg(long)]
    dir: PathBuf,
    /// Name of a master and the hostnames or IP addresses in its URLs; can be repeated
    #[arg(long = "master", value_name = "NAME=HOST,…", value_parser = parse_master)]
    masters: Vec<(String, Vec<String>)>,
    /// Additional hostname or IP address for every master's certificate, such as that of a load
    /// balancer; can be repeated
    #[arg(long = "tls-san", value_name = "NAME", value_parser = parse_host, requires = "masters")]
    tls_sans: Vec<String>,
    /// Name of a node; can be repeated
    #[arg(long = "node", value_name = "NAME", value_parser = parse_name)]
    nodes: Vec<String>,
    /// CIDR for Service ClusterIPs; must match the masters' --service-cidr
    #[arg(long, default_value = "10.208.0.0/16")]
    service_cidr: Ipv4Net,
}

impl Certificates {
    pub fn run(self) -> Result<ExitCode> {
        let Self { dir, mut masters, tls_sans, nodes, service_cidr: services } = self;
        for (_, hosts) in &mut masters {
            hosts.extend(tls_sans.iter().cloned());
        }
        let key_file = dir.join(KEY_FILE);
        let had_key = key_file.exists();
        let machines = Machines { masters, nodes, services };
        let made = pki::add(&dir, &machines)?;
        for name in &made {
            print::line(&format!("{}.crt", dir.join(name).display()))?;
        }
        for (name, _) in &machines.masters {
            let file = format!("{name}/master");
            if !made.contains(&file) {
                let file = dir.join(file);
                eprintln!("kept the existing {}.crt; delete its key to reissue it", file.display());
            }
        }
        if !had_key && key_file.exists() {
            eprintln!(
                "{} encrypts the cluster's Secrets, and each master's directory has a copy. Keep \
                 it apart from your backups: they cannot be restored without it.",
                key_file.display()
            );
        }
        Ok(ExitCode::SUCCESS)
    }
}

fn parse_master(text: &str) -> Result<(String, Vec<String>), String> {
    let (name, hosts) =
        text.split_once('=').ok_or_else(|| format!("{text:?}: expected NAME=HOST"))?;
    Ok((parse_name(name)?, hosts.split(',').map(parse_host).collect::<Result<_, _>>()?))
}

fn parse_host(host: &str) -> Result<String, String> {
    match host.parse::<IpAddr>() {
        Ok(address) => Ok(address.to_string()),
        Err(_) if dns1123_subdomain(&host.to_lowercase()).is_ok() => Ok(host.to_owned()),
        Err(_) => Err(format!("{host:?} is not a hostname or IP address (omit scheme and port)")),
    }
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
