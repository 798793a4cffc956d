//! Cluster CA, and certificate requests.

use std::io;
use std::path::Path;
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PublicKeyData as _, SubjectPublicKeyInfo,
};

use crate::bundle::first_der;
use crate::credential_id::random;
use crate::profile::{DAY_SECONDS, base_params};
use crate::{FRONT_PROXY, KeyUsages, Profile, SigningRequest, Tls, split_bundle};

const CA_LIFETIME: Duration = Duration::from_secs(20 * 365 * DAY_SECONDS);

/// A certificate cannot be made, or a key or a request cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// A key, request, certificate or host name is invalid.
    #[error(transparent)]
    Invalid(#[from] rcgen::Error),
    /// A CA key belongs to none of the CA certificates.
    #[error("the key matches no certificate in ca.crt")]
    KeyMismatch,
    /// The text is not a [`CredentialId`](crate::CredentialId).
    #[error("{0:?} is not a credential id: expected MILLISECONDS-HEX")]
    InvalidId(String),
    /// The system has no randomness.
    #[error("the system's random number generator failed")]
    Random,
}

/// The cluster CA. Whoever holds its key has full control of the cluster.
pub struct CertificateAuthority {
    certificate: String,
    /// All CAs that are trusted beside it, itself included.
    bundle: String,
    issuer: Issuer<'static, KeyPair>,
}

impl std::fmt::Debug for CertificateAuthority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("CertificateAuthority { key: <secret> }")
    }
}

impl CertificateAuthority {
    /// A new one.
    ///
    /// # Errors
    /// When the system has no randomness.
    pub fn new() -> Result<Self, CertificateError> {
        Self::named("quorate cluster authority", Some(CA_LIFETIME))
    }

    pub(crate) fn named(
        common_name: &str,
        lifetime: Option<Duration>,
    ) -> Result<Self, CertificateError> {
        // Verifiers look an issuer up by name, and two CAs are trusted during a rotation.
        let common_name = format!("{common_name} {}", hex::encode(random::<8>()?));
        let mut params = base_params(&common_name, Vec::new(), lifetime)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = new_key()?;
        let certificate = params.self_signed(&key)?.pem();
        Ok(Self { bundle: certificate.clone(), certificate, issuer: Issuer::new(params, key) })
    }

    /// An existing CA: the one in `bundle` that `key` belongs to. Both are in PEM.
    ///
    /// # Errors
    /// When either cannot be read, or no certificate matches the key.
    pub fn from_pem(bundle: String, key: &str) -> Result<Self, CertificateError> {
        let key = KeyPair::from_pem(key)?;
        let matches = |certificate: &String| has_public_key(certificate, key.public_key_raw());
        let certificate = split_bundle(&bundle).into_iter().find(matches);
        let certificate = certificate.ok_or(CertificateError::KeyMismatch)?;
        let issuer = Issuer::from_ca_cert_pem(&certificate, key)?;
        Ok(Self { certificate, bundle, issuer })
    }

    /// Reads `ca.crt` and `ca.key` from a folder; `None` when either is not there: the key may be kept
    /// in a safer place.
    ///
    /// # Errors
    /// When they cannot be read; the message names the file.
    pub fn load(folder: &Path) -> io::Result<Option<Self>> {
        Self::load_key(folder, "ca.key")
    }

    /// Like [`Self::load`], for the key in another file of the folder.
    ///
    /// # Errors
    /// When the files cannot be read, or no certificate in `ca.crt` matches the key.
    pub fn load_key(folder: &Path, key_file: &str) -> io::Result<Option<Self>> {
        let wrong = |file: &str, error: &dyn std::fmt::Display| {
            let path = folder.join(file);
            io::Error::other(format!("cannot read {}: {error}", path.display()))
        };
        let read = |file: &str| match std::fs::read_to_string(folder.join(file)) {
            Ok(text) => Ok(Some(text)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(wrong(file, &error)),
        };
        let (Some(certificate), Some(key)) = (read("ca.crt")?, read(key_file)?) else {
            return Ok(None);
        };
        Self::from_pem(certificate, &key).map(Some).map_err(|error| wrong(key_file, &error))
    }

    /// Its certificate, in PEM.
    #[must_use]
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    /// The bundle that it was loaded from, in PEM: its certificate and any other trusted CAs.
    #[must_use]
    pub fn bundle(&self) -> &str {
        &self.bundle
    }

    /// Its key, in PEM.
    #[must_use]
    pub fn key(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// A certificate with a new key.
    ///
    /// # Errors
    /// When a host of the profile is none.
    pub fn issue(&self, profile: &Profile) -> Result<Tls, CertificateError> {
        let key = new_key()?;
        let cert = profile.params()?.signed_by(&key, &self.issuer)?.pem();
        Ok(Tls { ca: self.bundle.clone(), cert, key: key.serialize_pem() })
    }

    /// A certificate, in PEM, for the key of a [`request`]. Nothing else that the request says counts.
    ///
    /// # Errors
    /// When the request is none, or was not signed with its key; or when a host of the profile is none.
    pub fn sign(&self, profile: &Profile, request: &str) -> Result<String, CertificateError> {
        let request = CertificateSigningRequestParams::from_pem(request)?;
        Ok(profile.params()?.signed_by(&request.public_key, &self.issuer)?.pem())
    }

    /// Like [`Self::sign`], for the request of another tool, and with the given key usages.
    ///
    /// # Errors
    /// When the request's key type or signature algorithm is not supported.
    pub fn sign_with_usages(
        &self,
        profile: &Profile,
        request: &SigningRequest,
        usages: KeyUsages,
    ) -> Result<String, CertificateError> {
        let key = request.verified_key.as_deref();
        let key = key.ok_or(rcgen::Error::UnsupportedSignatureAlgorithm)?;
        let key = SubjectPublicKeyInfo::from_der(key)?;
        let mut params = profile.params()?;
        let purposes = [
            usages.digital_signature.then_some(KeyUsagePurpose::DigitalSignature),
            usages.key_encipherment.then_some(KeyUsagePurpose::KeyEncipherment),
        ];
        params.key_usages = purposes.into_iter().flatten().collect();
        Ok(params.signed_by(&key, &self.issuer)?.pem())
    }
}

/// A front-proxy client certificate, issued by a new CA whose key is discarded.
///
/// # Errors
/// When the system has no randomness.
pub fn front_proxy() -> Result<Tls, CertificateError> {
    let authority =
        CertificateAuthority::named("quorate front-proxy authority", Some(CA_LIFETIME))?;
    authority.issue(&Profile::new(FRONT_PROXY, "system:quorate:front-proxy"))
}

/// A new key, and a request (PKCS #10) for a certificate for it, both in PEM. So the key never leaves
/// the machine that uses it.
///
/// # Errors
/// When the system has no randomness.
pub fn request() -> Result<(String, String), CertificateError> {
    let key = new_key()?.serialize_pem();
    let request = request_for(&key)?;
    Ok((key, request))
}

/// A certificate request for an existing key, both in PEM.
///
/// # Errors
/// When the key cannot be read.
pub fn request_for(key_pem: &str) -> Result<String, CertificateError> {
    let key = KeyPair::from_pem(key_pem)?;
    Ok(CertificateParams::default().serialize_request(&key)?.pem()?)
}

/// Whether the request was signed with the private key of the certificate.
#[must_use]
pub fn request_matches(request_pem: &str, certificate_pem: &str) -> bool {
    CertificateSigningRequestParams::from_pem(request_pem)
        .is_ok_and(|request| has_public_key(certificate_pem, request.public_key.der_bytes()))
}

fn has_public_key(certificate_pem: &str, public_key: &[u8]) -> bool {
    first_der(certificate_pem).is_some_and(|der| {
        x509_parser::parse_x509_certificate(&der)
            .is_ok_and(|(_, parsed)| *parsed.public_key().subject_public_key.data == *public_key)
    })
}

/// An ECDSA P-256 key. rcgen's default is P-384, with which a handshake costs many times as much.
pub(crate) fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

#[cfg(test)]
#[path = "ca_test.rs"]
mod tests;
