//! CA bundles: `ca.crt` holds every trusted CA, which is two during a rotation.

use std::io;
use std::path::Path;

use quorate_fs_util::replace_file_keeping_owner;
use ring::digest::{SHA256, digest};
use tokio_rustls::rustls::RootCertStore;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;

use crate::tls::{file_error, invalid};

pub(crate) const BUNDLE_FILE: &str = "ca.crt";
const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const END: &str = "-----END CERTIFICATE-----";
const FINGERPRINT_BYTES: usize = 8;

/// Identifies the first certificate of a PEM text: 16 hex digits of its SHA-256 hash.
#[must_use]
pub fn fingerprint(ca_pem: &str) -> Option<String> {
    first_der(ca_pem).map(|der| fingerprint_of(&der))
}

fn fingerprint_of(der: &[u8]) -> String {
    hex::encode(&digest(&SHA256, der).as_ref()[..FINGERPRINT_BYTES])
}

/// The certificates of a PEM text, each ending in a newline.
#[must_use]
pub fn split_bundle(pem: &str) -> Vec<String> {
    let bodies = pem.split(BEGIN).skip(1).filter_map(|rest| rest.split_once(END));
    bodies.map(|(body, _)| format!("{BEGIN}{body}{END}\n")).collect()
}

/// Whether a PEM text has one or more certificates, and all can serve as trust anchors.
#[must_use]
pub fn is_bundle(pem: &str) -> bool {
    trust_anchors(pem).is_ok()
}

/// The fingerprint of the CA in the bundle that signed the certificate. Ignores validity periods.
#[must_use]
pub fn issuer_in(bundle_pem: &str, certificate_pem: &str) -> Option<String> {
    let der = first_der(certificate_pem)?;
    let (_, certificate) = x509_parser::parse_x509_certificate(&der).ok()?;
    let signed = |ca: &CertificateDer<'_>| {
        x509_parser::parse_x509_certificate(ca)
            .is_ok_and(|(_, ca)| certificate.verify_signature(Some(ca.public_key())).is_ok())
    };
    let authorities = CertificateDer::pem_slice_iter(bundle_pem.as_bytes());
    authorities.map_while(Result::ok).find(signed).map(|ca| fingerprint_of(&ca))
}

/// Replaces `ca.crt` in `dir` unless it already has this content, keeping its owner and mode.
///
/// # Errors
/// When `pem` is not a bundle of certificates, or the file cannot be written.
pub fn save_bundle(dir: &Path, pem: &str) -> io::Result<()> {
    trust_anchors(pem)?;
    let path = dir.join(BUNDLE_FILE);
    if std::fs::read_to_string(&path).is_ok_and(|present| present == pem) {
        return Ok(());
    }
    replace_file_keeping_owner(&path, pem.as_bytes(), 0o644)
        .map_err(|error| file_error("write", &path, &error))
}

pub(crate) fn first_der(pem: &str) -> Option<CertificateDer<'static>> {
    CertificateDer::from_pem_slice(pem.as_bytes()).ok()
}

/// Each CA of a bundle, by fingerprint, as a trust store of its own. Never empty.
pub(crate) fn trust_anchors(pem: &str) -> io::Result<Vec<(String, RootCertStore)>> {
    let mut anchors = Vec::new();
    for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
        let certificate = certificate.map_err(|error| invalid(BUNDLE_FILE, &error))?;
        let (fingerprint, mut store) = (fingerprint_of(&certificate), RootCertStore::empty());
        store.add(certificate).map_err(|error| invalid(BUNDLE_FILE, &error))?;
        anchors.push((fingerprint, store));
    }
    if anchors.is_empty() {
        return Err(invalid(BUNDLE_FILE, &"it contains no certificate"));
    }
    Ok(anchors)
}
