//! Parsing of the PKCS #10 requests and the certificates in CertificateSigningRequests.

use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::error::X509Error;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::pem::{Pem, parse_x509_pem};
use x509_parser::prelude::FromDer as _;
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

use crate::Subject;
use crate::info::host;

/// Subject attributes by OID, with kubectl's labels.
const ATTRIBUTES: [(&str, &str); 9] = [
    ("2.5.4.3", "Common Name"),
    ("2.5.4.5", "Serial Number"),
    ("2.5.4.6", "Country"),
    ("2.5.4.7", "Locality"),
    ("2.5.4.8", "Province"),
    ("2.5.4.9", "StreetAddress"),
    ("2.5.4.10", "Organization"),
    ("2.5.4.11", "Organizational Unit"),
    ("2.5.4.17", "PostalCode"),
];

/// What a PKCS #10 request asks for.
#[derive(Clone, Debug)]
pub struct SigningRequest {
    /// The user, which is empty without a common name, and the groups.
    pub subject: Subject,
    /// The whole subject, as labels and values sorted by label.
    pub subject_attributes: Vec<(&'static str, String)>,
    /// The subject alternative names in the same form; `None` if it does not ask for the extension.
    pub alternative_names: Option<Vec<(&'static str, String)>>,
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
        let mut alternative_names = None::<Vec<_>>;
        for extension in request.requested_extensions().into_iter().flatten() {
            if let ParsedExtension::SubjectAlternativeName(extension) = extension {
                let names = alternative_names.get_or_insert_default();
                names.extend(extension.general_names.iter().map(alternative_name));
            }
        }
        if let Some(names) = &mut alternative_names {
            names.sort_by_key(|(label, _)| *label);
        }
        let subject_attributes = attributes(&info.subject);
        Ok(Self { subject, subject_attributes, alternative_names, verified_key })
    }
}

fn attributes(subject: &X509Name<'_>) -> Vec<(&'static str, String)> {
    let labelled = |attribute: &AttributeTypeAndValue<'_>| {
        let oid = attribute.attr_type().to_id_string();
        // RFC 4514's form for a value that is not text.
        let binary = |_| format!("#{}", hex::encode(attribute.as_slice()));
        let value = attribute.as_str().map_or_else(binary, str::to_owned);
        match ATTRIBUTES.iter().find(|(known, _)| *known == oid) {
            Some((_, label)) => (*label, value),
            None => ("Other", format!("{oid}={value}")),
        }
    };
    let mut attributes: Vec<_> = subject.iter_attributes().map(labelled).collect();
    attributes.sort_by_key(|(label, _)| *label);
    attributes
}

fn alternative_name(name: &GeneralName<'_>) -> (&'static str, String) {
    match (name, host(name)) {
        (GeneralName::DNSName(_), Some(host)) => ("DNS Names", host),
        (_, Some(address)) => ("IP Addresses", address),
        (GeneralName::RFC822Name(address), None) => ("Email Addresses", (*address).to_owned()),
        (GeneralName::URI(uri), None) => ("URIs", (*uri).to_owned()),
        (other, None) => ("Other", other.to_string()),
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
