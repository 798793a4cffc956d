//! The certificates in this machine's `pki` directory.

use std::net::IpAddr;
use std::time::Duration;

use quorate_cli::error::{CliError, Result};
use quorate_cli::local::file::write_atomically;
use quorate_objects::time;
use quorate_pki::{
    CertificateAuthority, CertificateError, Profile, Tls, USER_LIFETIME, save_bundle,
};

use super::Machine;
use crate::files::{create_dir, remove_file};

impl Machine {
    /// The CA whose files somebody has put here, or a new one.
    ///
    /// # Errors
    /// When only half of one is here.
    pub fn authority(&self) -> Result<CertificateAuthority> {
        let dir = self.pki();
        if let Some(authority) = CertificateAuthority::load(&dir)? {
            return Ok(authority);
        }
        if dir.join("ca.crt").exists() {
            return Err(CliError::local(format!(
                "{} has a ca.crt without its ca.key: add the key, or remove the certificate",
                dir.display()
            )));
        }
        CertificateAuthority::new().map_err(certificate_error)
    }

    /// The addresses in its master's certificate.
    fn addresses(&self) -> Vec<String> {
        self.nat_address.into_iter().chain([self.address]).map(|ip| ip.to_string()).collect()
    }

    /// Writes the CA, and new certificates for the master, the administrator and monitoring.
    /// `service` is where pods reach masters. Without a `lifetime` all are long-lived.
    pub fn write_master_pki(
        &self,
        authority: &CertificateAuthority,
        service: Option<IpAddr>,
        lifetime: Option<Duration>,
    ) -> Result<()> {
        let dir = self.pki();
        create_dir(&dir)?;
        // Left by a rotation that this machine took part in before it was removed.
        remove_file(&dir.join("ca-next.key"))?;
        write_atomically(&dir.join("ca.key"), authority.key().as_bytes(), 0o600)?;
        save_bundle(&dir, authority.bundle())?;
        let mut hosts = self.addresses();
        hosts.extend_from_slice(&self.tls_sans);
        let user_lifetime = lifetime.map(|_| USER_LIFETIME);
        for (file, profile) in [
            ("master", Profile::master(&hosts, service).valid_for(lifetime)),
            ("admin", Profile::admin().valid_for(user_lifetime)),
            ("monitoring", Profile::monitoring().valid_for(user_lifetime)),
        ] {
            authority.issue(&profile).map_err(certificate_error)?.save(&dir, file)?;
        }
        Ok(())
    }

    /// Writes the CA bundle and the certificate of the node with this name.
    pub fn write_node_pki(&self, node: &str, tls: &Tls) -> Result<()> {
        let dir = self.pki();
        create_dir(&dir)?;
        save_bundle(&dir, &tls.ca)?;
        Ok(tls.save(&dir, &format!("node-{node}"))?)
    }

    /// Adds this machine's addresses to its master's certificate, which keeps its credential ID, its
    /// other names and its expiry. One that has expired gets an hour, and is renewed by the master.
    ///
    /// # Errors
    /// When the address is missing and there is no CA key here.
    pub fn certify_address(&self) -> Result<()> {
        let dir = self.pki();
        let path = dir.join("master.crt");
        let info = Tls::load(&dir, "master")?.info().ok_or_else(|| {
            CliError::local(format!("{} is not a valid certificate", path.display()))
        })?;
        let mut missing = self.addresses();
        missing.retain(|address| !info.hosts.contains(address));
        if missing.is_empty() {
            return Ok(());
        }
        let address = missing.join(" and ");
        let authority = CertificateAuthority::load(&dir)?.ok_or_else(|| {
            CliError::local(format!(
                "{} does not name {address}, and there is no ca.key beside it: install a \
                 certificate for the new address first",
                path.display()
            ))
        })?;
        let left = u64::try_from(info.not_after - time::timestamp().as_second()).unwrap_or(3600);
        let mut profile = Profile::renewing(&info).valid_for(Some(Duration::from_secs(left)));
        profile.hosts.extend(missing);
        Ok(authority.issue(&profile).map_err(certificate_error)?.save(&dir, "master")?)
    }
}

pub fn certificate_error(error: CertificateError) -> CliError {
    CliError::local(format!("cannot create certificates: {error}"))
}
