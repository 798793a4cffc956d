//! The TLS Secret of an Ingress.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use quorate_objects::{acme, fnv};
use quorate_pki::SiteCertificate;

use crate::api_access::meta;
use crate::framework::context::Context;
use crate::framework::error::ControllerError;

/// The directory of the CA that issued the certificate.
const DIRECTORY_ANNOTATION: &str = "quorate.dev/acme-directory";
/// A hash of the certificate as it was written. It shows that a user has replaced the certificate
/// and kept the annotations, as `kubectl apply` does.
pub(super) const HASH_ANNOTATION: &str = "quorate.dev/acme-hash";
const CERTIFICATE_KEY: &str = "tls.crt";
const PRIVATE_KEY: &str = "tls.key";

/// What is in a Secret that may be written.
pub(super) struct Issued {
    pub certificate: SiteCertificate,
    pub directory: String,
}

pub(super) fn covers(certificate: &SiteCertificate, hosts: &BTreeSet<String>) -> bool {
    hosts.iter().all(|host| certificate.hosts.contains(host))
}

fn hash(chain: &[u8]) -> String {
    format!("{:016x}", fnv(chain))
}

/// The certificate that this controller has stored in a Secret, or an error if anything else is.
pub(super) fn read(secret: &Secret) -> Result<Issued, String> {
    let annotation = |key: &str| acme::annotation(&secret.metadata, key).unwrap_or_default();
    let chain = secret.data.as_ref().and_then(|data| data.get(CERTIFICATE_KEY));
    let chain = chain.filter(|chain| hash(&chain.0) == annotation(HASH_ANNOTATION));
    match chain.and_then(|chain| SiteCertificate::from_pem(&String::from_utf8_lossy(&chain.0))) {
        Some(certificate) => {
            Ok(Issued { certificate, directory: annotation(DIRECTORY_ANNOTATION).to_owned() })
        }
        None => Err(format!(
            "the Secret {} holds data that did not come from ACME, and is left alone; delete it, or \
             choose another secretName",
            secret.metadata.name.as_deref().unwrap_or_default()
        )),
    }
}

/// Creates the Secret, or updates one that [`read`] accepts. It has no owner, so a recreated Ingress
/// needs no new order.
pub(super) async fn write(
    context: &Context,
    (namespace, name): (&str, &str),
    directory: &str,
    chain: &str,
    key: &str,
) -> Result<(), ControllerError> {
    let present = context.get::<Secret>(namespace, name);
    let mut secret = match &present {
        Some(present) => {
            read(present).map_err(ControllerError::Other)?;
            Secret::clone(present)
        }
        None => Secret {
            metadata: meta(namespace, name),
            type_: Some("kubernetes.io/tls".to_owned()),
            ..Secret::default()
        },
    };
    secret.metadata.annotations.get_or_insert_default().extend(BTreeMap::from([
        (DIRECTORY_ANNOTATION.to_owned(), directory.to_owned()),
        (HASH_ANNOTATION.to_owned(), hash(chain.as_bytes())),
    ]));
    secret.data.get_or_insert_default().extend(BTreeMap::from([
        (CERTIFICATE_KEY.to_owned(), ByteString(chain.as_bytes().to_vec())),
        (PRIVATE_KEY.to_owned(), ByteString(key.as_bytes().to_vec())),
    ]));
    match present {
        Some(_) => context.update(&secret).await.map(drop),
        None => context.create(&secret).await.map(drop),
    }
}
