//! Cluster CA, and the profiles of the certificates that it issues.

use std::io;
use std::net::IpAddr;
use std::path::Path;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, date_time_ymd,
};

use crate::{MASTERS, Tls};

/// The organisation of agents.
pub const NODES: &str = "system:nodes";
/// Names of agents: `system:node:NAME`.
pub const NODE_PREFIX: &str = "system:node:";
/// Common name of the certificate with which masters call extension servers.
pub const FRONT_PROXY: &str = "front-proxy-client";

/// How masters are called on their own machine, where `quorate endpoint` passes connections to
/// them, and how they are called in pods.
const MASTER_HOSTS: [&str; 6] = [
    "localhost",
    "127.0.0.1",
    "kubernetes",
    "kubernetes.default",
    "kubernetes.default.svc",
    "kubernetes.default.svc.cluster.local",
];

/// A certificate cannot be made, or a key or a request cannot be read.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct CertificateError(#[from] rcgen::Error);

/// What a certificate is to say.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Profile {
    /// The user that the bearer is to the masters.
    pub common_name: String,
    /// The group that the user is in.
    pub organisation: String,
    /// The names and addresses under which it may serve: a master's, nobody else's.
    pub hosts: Vec<String>,
}

impl Profile {
    fn new(common_name: impl Into<String>, organisation: &str) -> Self {
        let (common_name, organisation) = (common_name.into(), organisation.to_owned());
        Self { common_name, organisation, hosts: Vec::new() }
    }

    /// A master with these hosts in its URLs. `service` is the address of the Service `kubernetes`, at
    /// which pods reach it.
    #[must_use]
    pub fn master(hosts: &[String], service: Option<IpAddr>) -> Self {
        let own = MASTER_HOSTS.iter().map(|host| (*host).to_owned());
        let service = service.map(|address| address.to_string());
        let hosts = own.chain(service).chain(hosts.iter().cloned()).collect();
        Self { hosts, ..Self::new("system:quorate:master", MASTERS) }
    }

    /// The agent of a node.
    #[must_use]
    pub fn node(name: &str) -> Self {
        Self::new(format!("{NODE_PREFIX}{name}"), NODES)
    }

    /// A process of hollow nodes. It speaks for all of them, so it is an administrator: it is there
    /// for tests only.
    #[must_use]
    pub fn hollow_nodes(name: &str) -> Self {
        Self::new(format!("{NODE_PREFIX}{name}"), MASTERS)
    }

    /// Who may do everything.
    #[must_use]
    pub fn admin() -> Self {
        Self::new("kubernetes-admin", MASTERS)
    }

    /// Who may read the masters' metrics, and nothing else.
    #[must_use]
    pub fn monitoring() -> Self {
        Self::new("system:quorate:monitoring", "system:monitoring")
    }

    /// `quorate endpoint`, which only asks masters whether they live.
    #[must_use]
    pub fn endpoint() -> Self {
        Self::new("system:quorate:endpoint", "system:quorate:endpoints")
    }

    fn params(&self) -> Result<CertificateParams, rcgen::Error> {
        let mut params = base(&self.common_name, self.hosts.clone())?;
        params.distinguished_name.push(DnType::OrganizationName, self.organisation.as_str());
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if !self.hosts.is_empty() {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        Ok(params)
    }
}

fn base(common_name: &str, hosts: Vec<String>) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name.push(DnType::CommonName, common_name);
    // Nobody renews them: a cluster shall not die of its certificates.
    params.not_before = date_time_ymd(2024, 1, 1);
    params.not_after = date_time_ymd(2044, 1, 1);
    Ok(params)
}

/// The cluster CA. Whoever holds its key has full control of the cluster.
pub struct CertificateAuthority {
    certificate: String,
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
        Self::named("quorate cluster authority")
    }

    fn named(common_name: &str) -> Result<Self, CertificateError> {
        let mut params = base(common_name, Vec::new())?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate()?;
        let certificate = params.self_signed(&key)?.pem();
        Ok(Self { certificate, issuer: Issuer::new(params, key) })
    }

    /// One that is there already, and may have been made by somebody else; both in PEM.
    ///
    /// # Errors
    /// When either cannot be read.
    pub fn from_pem(certificate: String, key: &str) -> Result<Self, CertificateError> {
        let issuer = Issuer::from_ca_cert_pem(&certificate, KeyPair::from_pem(key)?)?;
        Ok(Self { certificate, issuer })
    }

    /// Reads `ca.crt` and `ca.key` from a folder; `None` when either is not there: the key may be kept
    /// in a safer place.
    ///
    /// # Errors
    /// When they cannot be read; the message names the file.
    pub fn load(folder: &Path) -> io::Result<Option<Self>> {
        let wrong = |file: &str, error: &dyn std::fmt::Display| {
            let path = folder.join(file);
            io::Error::other(format!("cannot read {}: {error}", path.display()))
        };
        let read = |file: &str| match std::fs::read_to_string(folder.join(file)) {
            Ok(text) => Ok(Some(text)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(wrong(file, &error)),
        };
        let (Some(certificate), Some(key)) = (read("ca.crt")?, read("ca.key")?) else {
            return Ok(None);
        };
        Self::from_pem(certificate, &key).map(Some).map_err(|error| wrong("ca.key", &error))
    }

    /// Its certificate, in PEM.
    #[must_use]
    pub fn certificate(&self) -> &str {
        &self.certificate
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
        let key = KeyPair::generate()?;
        let cert = profile.params()?.signed_by(&key, &self.issuer)?.pem();
        Ok(Tls { ca: self.certificate.clone(), cert, key: key.serialize_pem() })
    }

    /// A certificate, in PEM, for the key of a [`request`]. Nothing else that the request says counts.
    ///
    /// # Errors
    /// When the request is none, or was not signed with its key; or when a host of the profile is none.
    pub fn sign(&self, profile: &Profile, request: &str) -> Result<String, CertificateError> {
        let request = CertificateSigningRequestParams::from_pem(request)?;
        Ok(profile.params()?.signed_by(&request.public_key, &self.issuer)?.pem())
    }
}

/// A front-proxy client certificate, issued by a new CA whose key is discarded.
///
/// # Errors
/// When the system has no randomness.
pub fn front_proxy() -> Result<Tls, CertificateError> {
    let authority = CertificateAuthority::named("quorate front-proxy authority")?;
    authority.issue(&Profile::new(FRONT_PROXY, "system:quorate:front-proxy"))
}

/// A new key, and a request (PKCS #10) for a certificate for it, both in PEM. So the key never leaves
/// the machine that uses it.
///
/// # Errors
/// When the system has no randomness.
pub fn request() -> Result<(String, String), CertificateError> {
    let key = KeyPair::generate()?;
    let request = CertificateParams::default().serialize_request(&key)?;
    Ok((key.serialize_pem(), request.pem()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Subject;

    fn subject(certificate: &str) -> Subject {
        let (_, pem) = x509_parser::pem::parse_x509_pem(certificate.as_bytes()).unwrap();
        Subject::of(&pem.contents).unwrap()
    }

    #[test]
    fn a_request_gets_a_certificate_for_what_the_signer_says() {
        let authority = CertificateAuthority::new().unwrap();
        let (key, request) = request().unwrap();
        let signed = authority.sign(&Profile::node("n1"), &request).unwrap();
        let organisations = vec![NODES.to_owned()];
        let common_name = "system:node:n1".to_owned();
        assert_eq!(subject(&signed), Subject { common_name, organisations });
        // It is for that key, and of that authority.
        let tls = Tls { ca: authority.certificate().to_owned(), cert: signed, key };
        let (_, ca) = x509_parser::pem::parse_x509_pem(tls.ca.as_bytes()).unwrap();
        let (_, cert) = x509_parser::pem::parse_x509_pem(tls.cert.as_bytes()).unwrap();
        let (ca, cert) = (ca.parse_x509().unwrap(), cert.parse_x509().unwrap());
        cert.verify_signature(Some(ca.public_key())).unwrap();
        let own = KeyPair::from_pem(&tls.key).unwrap();
        assert_eq!(cert.public_key().subject_public_key.data.as_ref(), own.public_key_raw());
        for wrong in ["", "no request", tls.cert.as_str()] {
            assert!(authority.sign(&Profile::admin(), wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn an_authority_is_read_again_as_it_was() {
        let dir = tempfile::tempdir().unwrap();
        let authority = CertificateAuthority::new().unwrap();
        std::fs::write(dir.path().join("ca.crt"), authority.certificate()).unwrap();
        assert!(CertificateAuthority::load(dir.path()).unwrap().is_none(), "without its key");
        std::fs::write(dir.path().join("ca.key"), authority.key()).unwrap();
        let again = CertificateAuthority::load(dir.path()).unwrap().unwrap();
        assert_eq!((again.certificate(), again.key()), (authority.certificate(), authority.key()));
        std::fs::write(dir.path().join("ca.key"), "x").unwrap();
        let error = CertificateAuthority::load(dir.path()).unwrap_err().to_string();
        assert!(error.contains("ca.key"), "{error}");
    }
}
