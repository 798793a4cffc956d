//! Parsing of the PKCS #10 requests and the certificates in CertificateSigningRequests.

use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::error::X509Error;
use x509_parser::extensions::ParsedExtension;
use x509_parser::pem::{Pem, parse_x509_pem};
use x509_parser::prelude::FromDer as _;
use x509_parser::x509::AttributeTypeAndValue;

use crate::Subject;

/// What a PKCS #10 request asks for.
#[derive(Clone, Debug)]
pub struct SigningRequest {
    /// The user, which is empty without a common name, and the groups.
    pub subject: Subject,
    /// Whether it asks for subject alternative names.
    pub has_alternative_names: bool,
    /// The SubjectPublicKeyInfo in DER; `None` if the request's signature algorithm is not
    /// supported, so that possession of the key is not proven.
    pub(crate) verified_key: Option<Vec<u8>>,
}

/// The key usages of a client certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyUsages {
    /// `digitalSignature`
    pub digital_signature: bool,
    /// `keyEncipherment`
    pub key_encipherment: bool,
}

impl SigningRequest {
    /// Reads a request in PEM.
    ///
    /// # Errors
    /// The reason, if it is malformed or its signature is wrong.
    pub fn parse(pem: &[u8]) -> Result<Self, String> {
        let block = parse_x509_pem(pem).ok().map(|(_, block)| block);
        let block = block.filter(|block| block.label == "CERTIFICATE REQUEST");
        let block = block.ok_or("PEM block type must be CERTIFICATE REQUEST")?;
        let (_, request) = X509CertificationRequest::from_der(&block.contents)
            .map_err(|error| format!("not a valid PKCS #10 request: {error}"))?;
        let info = &request.certification_request_info;
        let verified_key = match request.verify_signature() {
            Ok(()) => Some(info.subject_pki.raw.to_vec()),
            Err(X509Error::SignatureUnsupportedAlgorithm) => None,
            Err(_) => {
                return Err("the signature is wrong, or an RSA key has fewer than 2048 bits".into());
            }
        };
        let text = |value: &AttributeTypeAndValue<'_>| value.as_str().ok().map(str::to_owned);
        let subject = Subject {
            common_name: info.subject.iter_common_name().find_map(text).unwrap_or_default(),
            organisations: info.subject.iter_organization().filter_map(text).collect(),
        };
        let has_alternative_names = request
            .requested_extensions()
            .into_iter()
            .flatten()
            .any(|extension| matches!(extension, ParsedExtension::SubjectAlternativeName(_)));
        Ok(Self { subject, has_alternative_names, verified_key })
    }
}

/// Whether a PEM text has one or more blocks, and all of them are certificates.
#[must_use]
pub fn is_certificate_chain(pem: &[u8]) -> bool {
    let mut blocks = Pem::iter_from_buffer(pem).peekable();
    blocks.peek().is_some()
        && blocks.all(|block| {
            block.is_ok_and(|block| block.label == "CERTIFICATE" && block.parse_x509().is_ok())
        })
}
