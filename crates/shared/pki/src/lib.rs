//! Cluster PKI: the CA ([`CertificateAuthority`]), certificate contents ([`Profile`],
//! [`CertificateInfo`]), a process's certificates ([`Tls`], [`LiveTls`]) and the admission of
//! connections to a master ([`Gate`]).
//!
//! As in Kubernetes, a certificate's common name is the user and its organisations are the groups.
//! [`Profile`] defines the identity of each component. A [`CredentialId`] survives renewal, so
//! [`Revocations`] cover every certificate of a credential, also those issued later.

mod bundle;
mod ca;
mod copies;
mod credential_id;
mod gate;
mod info;
mod live;
mod loopback;
mod profile;
mod revocations;
mod signing_request;
mod site;
mod tls;
mod token_key;

pub use bundle::{fingerprint, is_bundle, issuer_in, save_bundle, split_bundle};
pub use ca::{
    CertificateAuthority, CertificateError, front_proxy, request, request_for, request_matches,
};
pub use credential_id::CredentialId;
pub use gate::{Gate, Presented, Refusal};
pub use info::CertificateInfo;
pub use live::LiveTls;
pub use loopback::loopback_identity;
pub use profile::{FRONT_PROXY, NODE_LIFETIME, NODE_PREFIX, NODES, Profile, USER_LIFETIME, USERS};
pub use revocations::Revocations;
pub use signing_request::{KeyUsages, SigningRequest, is_certificate_chain};
pub use site::{SiteCertificate, check_site_key, site_key, site_request};
pub use tls::{MASTERS, Subject, Tls, is_key_pair};
pub use token_key::token_key;
