//! The contents of a certificate: subject, id, validity and host names.

use std::net::IpAddr;
use std::time::Duration;

use x509_parser::extensions::GeneralName;

use crate::bundle::first_der;
use crate::credential_id::UNIT_PREFIX;
use crate::profile::BACKDATING_SECONDS;
use crate::{CredentialId, Subject};

/// What a certificate says. Reading it does not verify its signature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateInfo {
    /// User and groups.
    pub subject: Subject,
    /// The same for all renewals of the certificate.
    pub id: CredentialId,
    /// Start of its validity, in seconds since 1970.
    pub not_before: i64,
    /// End of its validity, in seconds since 1970.
    pub not_after: i64,
    /// DNS names and IP addresses.
    pub hosts: Vec<String>,
    /// Whether a TLS server may use it.
    pub serves: bool,
}

impl CertificateInfo {
    /// Reads a certificate in DER; `None` when it is malformed or has no common name.
    #[must_use]
    pub fn from_der(der: &[u8]) -> Option<Self> {
        let (_, parsed) = x509_parser::parse_x509_certificate(der).ok()?;
        let id = parsed
            .subject()
            .iter_organizational_unit()
            .find_map(|unit| unit.as_str().ok()?.strip_prefix(UNIT_PREFIX)?.parse().ok())
            .unwrap_or_else(|| CredentialId::of_key(parsed.public_key().raw));
        let names = parsed.subject_alternative_name().ok()?;
        let hosts = names.iter().flat_map(|names| &names.value.general_names).filter_map(host);
        let hosts = hosts.collect();
        let usage = parsed.extended_key_usage().ok()?;
        let serves = usage.is_none_or(|usage| usage.value.server_auth);
        Some(Self {
            subject: Subject::of(der)?,
            id,
            not_before: parsed.validity().not_before.timestamp(),
            not_after: parsed.validity().not_after.timestamp(),
            hosts,
            serves,
        })
    }

    /// Reads the first certificate of a PEM text.
    #[must_use]
    pub fn from_pem(pem: &str) -> Option<Self> {
        Self::from_der(&first_der(pem)?)
    }

    /// Whether its validity has ended.
    #[must_use]
    pub fn is_expired(&self) -> bool {
        unix_now() >= self.not_after
    }

    /// Whether its validity has not begun.
    #[must_use]
    pub fn is_premature(&self) -> bool {
        unix_now() < self.not_before
    }

    /// Whether it should be renewed: half of its lifetime has passed, not counting the backdating.
    #[must_use]
    pub fn is_due(&self) -> bool {
        unix_now() >= self.issued().midpoint(self.not_after)
    }

    /// The lifetime that it was issued for, not counting the backdating.
    #[must_use]
    pub fn lifetime(&self) -> Duration {
        Duration::from_secs(u64::try_from(self.not_after - self.issued()).unwrap_or_default())
    }

    /// When it was issued, in Unix seconds: its start without the backdating.
    #[must_use]
    pub fn issued(&self) -> i64 {
        let issued = self.not_before + i64::from(BACKDATING_SECONDS);
        // A certificate that is valid for less than the backdating comes from another tool.
        if issued <= self.not_after { issued } else { self.not_before }
    }
}

/// The present, in seconds since 1970.
pub(crate) fn unix_now() -> i64 {
    i64::try_from(quorate_clock::since_epoch().as_secs()).unwrap_or(i64::MAX)
}

pub(crate) fn host(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            let address = v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
            address.ok().map(|address| address.to_string())
        }
        _ => None,
    }
}

#[cfg(test)]
#[path = "info_test.rs"]
mod tests;
