//! Cluster PKI: the CA ([`CertificateAuthority`]), certificate contents ([`Profile`],
//! [`Subject`]) and the mTLS configuration of clients and servers ([`Tls`]).
//!
//! As in Kubernetes, a certificate's common name is the user and its organisations are the groups.
//! [`Profile`] defines the identity of each component.

mod ca;
mod tls;

pub use ca::{
    CertificateAuthority, CertificateError, FRONT_PROXY, NODE_PREFIX, NODES, Profile, front_proxy,
    request,
};
pub use tls::{MASTERS, Subject, Tls};
