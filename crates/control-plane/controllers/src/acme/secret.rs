//! The TLS Secret of an Ingress.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use quorate_objects::own::certificate::Certificate;
use quorate_objects::{acme, fnv};
use quorate_pki::SiteCertificate;

use super::AcmeError;
use crate::api_access::meta;
use crate::framework::{Context, ControllerError};

const CERTIFICATE_KEY: &str = "tls.crt";
const PRIVATE_KEY: &str = "tls.key";
/// The directory of the CA that issued the certificate.
const DIRECTORY_ANNOTATION: &str = "quorate.dev/acme-directory";
/// A hash of the certificate as it was written. It shows that a user has replaced the certificate
/// and kept the annotations, as `kubectl apply` does.
pub(super) const HASH_ANNOTATION: &str = "quorate.dev/acme-hash";

/// What is in a Secret that may be written.
pub(super) struct Issued {
    pub certificate: SiteCertificate,
    pub directory: String,
    pub hash: String,
}

pub(super) fn covers(certificate: &SiteCertificate, hosts: &BTreeSet<String>) -> bool {
    hosts.iter().all(|host| certificate.hosts.contains(host))
}

fn hash(chain: &[u8]) -> String {
    format!("{:016x}", fnv(chain))
}

/// The CA of the certificate with this hash, by the Secret's annotations. They cover a Secret that is
/// newer than its Certificate, has outlived it, or was restored. False ones affect only that Secret.
fn directory_of(secret: &Secret, hash: &str) -> Option<String> {
    let annotation = |key: &str| acme::annotation(&secret.metadata, key).unwrap_or_default();
    (annotation(HASH_ANNOTATION) == hash).then(|| annotation(DIRECTORY_ANNOTATION).to_owned())
}

/// The certificate that this controller has stored in a Secret, or an error if anything else is.
pub(super) fn read(context: &Context, secret: &Secret) -> Result<Issued, AcmeError> {
    let namespace = secret.metadata.namespace.as_deref().unwrap_or_default();
    let name = secret.metadata.name.as_deref().unwrap_or_default();
    let known = context.try_get::<Certificate>(namespace, name)?;
    let issued = secret.data.as_ref().and_then(|data| {
        let chain = &data.get(CERTIFICATE_KEY)?.0;
        let hash = hash(chain);
        let directory = match known.filter(|known| known.status.hash.as_ref() == Some(&hash)) {
            Some(known) => known.status.directory.clone()?,
            None => directory_of(secret, &hash)?,
        };
        let certificate = SiteCertificate::from_pem(&String::from_utf8_lossy(chain))?;
        Some(Issued { certificate, directory, hash })
    });
    issued.ok_or_else(|| AcmeError::ForeignSecret(name.to_owned()))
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
            read(context, present).map_err(|error| ControllerError::Other(error.to_string()))?;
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
