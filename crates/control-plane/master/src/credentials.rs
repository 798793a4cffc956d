//! The certificate flags of `quorate master`.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use clap::Args;
use quorate_admin::credentials::CredentialOptions;
use quorate_objects::names::dns1123_subdomain;
use quorate_pki::NODE_LIFETIME;

/// Renewal starts at half of the lifetime, and processes reload their files every two seconds.
const MIN_LIFETIME: Duration = Duration::from_secs(10);
const MAX_LIFETIME: Duration = Duration::from_secs(3650 * 24 * 3600);

/// Flags for the certificates that a master issues.
#[derive(Args, Debug)]
pub struct CredentialArgs {
    /// Additional host name or IP address for this master's certificate; can be repeated
    #[arg(long, value_name = "NAME", value_parser = parse_host, conflicts_with = "insecure")]
    tls_san: Vec<String>,
    /// Lifetime of the master and node certificates that this master issues; they are renewed at
    /// half of it [default: 90d]
    #[arg(long, value_name = "DURATION", value_parser = parse_lifetime, conflicts_with = "insecure")]
    certificate_lifetime: Option<Duration>,
}

impl CredentialArgs {
    /// The settings of a master with TLS. `service` is the address of the Service `kubernetes`.
    pub fn options(
        &self,
        tls_dir: &Path,
        data_dir: &Path,
        cluster_id: &str,
        service: Option<IpAddr>,
    ) -> CredentialOptions {
        CredentialOptions {
            tls_dir: tls_dir.to_owned(),
            data_dir: data_dir.to_owned(),
            cluster_id: cluster_id.to_owned(),
            lifetime: self.certificate_lifetime.unwrap_or(NODE_LIFETIME),
            extra_hosts: self.tls_san.clone(),
            service,
        }
    }

    /// The flag that joining masters inherit, if it is given.
    pub fn common_option(&self) -> Option<String> {
        let lifetime = self.certificate_lifetime?;
        Some(format!("--certificate-lifetime={}s", lifetime.as_secs()))
    }
}

/// Returns the host in the form in which it is read back from a certificate.
fn parse_host(text: &str) -> Result<String, String> {
    if let Ok(address) = text.parse::<IpAddr>() {
        return Ok(address.to_string());
    }
    let name = text.to_ascii_lowercase();
    dns1123_subdomain(name.strip_prefix("*.").unwrap_or(&name))
        .map_err(|_| format!("{text:?} is not a host name or IP address (omit scheme and port)"))?;
    Ok(name)
}

fn parse_lifetime(text: &str) -> Result<Duration, String> {
    let lifetime = quorate_objects::duration::parse(text)?;
    if !(MIN_LIFETIME..=MAX_LIFETIME).contains(&lifetime) {
        return Err("must be between 10s and 3650d".to_owned());
    }
    Ok(lifetime)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_normalised_and_lifetimes_bounded() {
        assert_eq!(parse_host("API.Example.com").unwrap(), "api.example.com");
        assert_eq!(parse_host("2001:DB8:0::1").unwrap(), "2001:db8::1");
        for wrong in ["", "https://api.example.com", "api.example.com:7001"] {
            assert!(parse_host(wrong).is_err(), "{wrong:?}");
        }
        assert_eq!(parse_lifetime("90d"), Ok(NODE_LIFETIME));
        for wrong in ["0", "9s", "3651d"] {
            assert!(parse_lifetime(wrong).is_err(), "{wrong}");
        }
    }
}
