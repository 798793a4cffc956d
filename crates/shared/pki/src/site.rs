//! Certificates of web sites, which an outside CA issues: their keys, requests and contents.

use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use tokio_rustls::rustls::crypto::ring::sign::any_supported_type;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::public_key::PublicKey;

use crate::CertificateError;
use crate::bundle::first_der;

/// What a site's certificate says. Unlike the cluster's own, it need not have a common name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SiteCertificate {
    /// Start of its validity, in seconds since 1970.
    pub not_before: i64,
    /// End of its validity, in seconds since 1970.
    pub not_after: i64,
    /// Its DNS names.
    pub hosts: Vec<String>,
    /// Identifies its issuer's key.
    pub authority_key_id: Option<Vec<u8>>,
    /// The content of its serial number's DER encoding.
    pub serial: Vec<u8>,
}

impl SiteCertificate {
    /// Reads the first certificate of a PEM text, without verifying its signature.
    #[must_use]
    pub fn from_pem(pem: &str) -> Option<Self> {
        let der = first_der(pem)?;
        let (_, parsed) = x509_parser::parse_x509_certificate(&der).ok()?;
        let mut hosts = Vec::new();
        for name in &parsed.subject_alternative_name().ok()??.value.general_names {
            if let GeneralName::DNSName(host) = name {
                hosts.push(host.to_ascii_lowercase());
            }
        }
        let validity = parsed.validity();
        let (not_before, not_after) =
            (validity.not_before.timestamp(), validity.not_after.timestamp());
        let authority_key_id =
            parsed.extensions().iter().find_map(|it| match it.parsed_extension() {
                ParsedExtension::AuthorityKeyIdentifier(id) => {
                    Some(id.key_identifier.as_ref()?.0.to_vec())
                }
                _ => None,
            });
        let serial = parsed.raw_serial().to_vec();
        Some(Self { not_before, not_after, hosts, authority_key_id, serial })
    }

    /// When two thirds of its lifetime have passed, in seconds since 1970.
    #[must_use]
    pub fn renew_at(&self) -> i64 {
        self.not_after - (self.not_after - self.not_before) / 3
    }
}

/// A new ECDSA P-256 key in PEM.
///
/// # Errors
/// When the system has no randomness.
pub fn site_key() -> Result<String, CertificateError> {
    Ok(crate::ca::new_key()?.serialize_pem())
}

/// A request (PKCS #10, in DER) for a certificate for `hosts`.
///
/// # Errors
/// When the key cannot be read, or a host is not ASCII.
pub fn site_request(key_pem: &str, hosts: Vec<String>) -> Result<Vec<u8>, CertificateError> {
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name = DistinguishedName::new();
    Ok(params.serialize_request(&KeyPair::from_pem(key_pem)?)?.der().to_vec())
}

/// Checks that a private key belongs to the first certificate of a chain, both in PEM. Unlike
/// [`crate::is_key_pair`], it accepts what only other servers can use, such as P-521 and X.509 v1.
///
/// # Errors
/// What is wrong, without any of the key's text.
pub fn check_site_key(chain: &[u8], key: &[u8]) -> Result<(), &'static str> {
    const NO_CERTIFICATE: &str = "failed to find a certificate in PEM format";
    // rustls reads such lines, but servers that are written in Go do not.
    let has_bare_cr = |pem: &[u8]| pem.windows(2).any(|pair| pair[0] == b'\r' && pair[1] != b'\n');
    if has_bare_cr(chain) || has_bare_cr(key) {
        return Err("stray carriage return; end lines with LF or CRLF");
    }
    let der = CertificateDer::from_pem_slice(chain).map_err(|_| NO_CERTIFICATE)?;
    let (_, certificate) = x509_parser::parse_x509_certificate(&der).map_err(|_| NO_CERTIFICATE)?;
    let key = PrivateKeyDer::from_pem_slice(key)
        .map_err(|_| "failed to find a private key in PEM format, without a passphrase")?;
    let public = certificate.public_key();
    let matches = if let Ok(signer) = any_supported_type(&key) {
        signer.public_key().is_some_and(|derived| derived.as_ref() == public.raw)
    } else {
        // An RSA key contains its modulus, and an EC key its public point.
        let part: &[u8] = match public.parsed() {
            Ok(PublicKey::RSA(rsa)) => rsa.modulus,
            _ => &public.subject_public_key.data,
        };
        !part.is_empty() && key.secret_der().windows(part.len()).any(|window| window == part)
    };
    if matches { Ok(()) } else { Err("the private key does not match the first certificate") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_without_a_common_name_is_read() {
        let mut params = CertificateParams::new(["Shop.test".to_owned()]).unwrap();
        params.distinguished_name = DistinguishedName::new();
        params.not_before = rcgen::date_time_ymd(1970, 1, 1);
        params.not_after = rcgen::date_time_ymd(1970, 1, 4);
        params.serial_number = Some(vec![0x87_u8].into());
        params.key_identifier_method = rcgen::KeyIdMethod::PreSpecified(vec![7]);
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::from_pem(&site_key().unwrap()).unwrap();
        let read = SiteCertificate::from_pem(&params.self_signed(&key).unwrap().pem()).unwrap();
        assert_eq!(read.hosts, ["shop.test"]);
        assert_eq!(read.renew_at(), 2 * 24 * 60 * 60);
        assert_eq!((read.authority_key_id, read.serial), (Some(vec![7]), vec![0, 0x87]));
    }
}
