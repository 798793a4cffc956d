//! Objects that every namespace has, so that its pods can reach the API.

use std::sync::LazyLock;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{
    ConfigMapProjection, DownwardAPIProjection, DownwardAPIVolumeFile, KeyToPath,
    ObjectFieldSelector, ProjectedVolumeSource, Secret, ServiceAccountTokenProjection, Volume,
    VolumeProjection,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// The ConfigMap with the cluster's CA certificate.
pub const ROOT_CA: &str = "kube-root-ca.crt";
/// The service account of pods that name none.
pub const DEFAULT: &str = "default";

/// Type of the Secrets that hold a token which does not expire.
pub const TOKEN_SECRET_TYPE: &str = "kubernetes.io/service-account-token";
/// Namespace of [`KEY_SECRET`].
pub const KEY_NAMESPACE: &str = "kube-system";
/// The Secret with the key that signs tokens.
pub const KEY_SECRET: &str = "service-account-key";
/// Its field with that key, in PKCS #8.
pub const KEY_FIELD: &str = "key.der";
/// Its field with the replaced key, which still verifies tokens until a rotation is finished.
pub const PREVIOUS_KEY_FIELD: &str = "previous.der";
/// Annotation with the ID of a signing key: on [`KEY_SECRET`] the current one, and on a token Secret
/// the one that signed its token. A cluster's first key has none.
pub const KEY_ID: &str = "quorate.dev/signing-key";

/// Path at which client libraries expect the token volume.
pub const MOUNT_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// Start of the name of the token volume in a stored pod.
pub const VOLUME_PREFIX: &str = "kube-api-access-";
/// Name of the token volume that the agent adds for containers whose stored spec lacks the mount.
pub const AGENT_VOLUME: &str = "kube-api-access";
/// Kubernetes' lifetime for the token in that volume. Masters recognize the token by this odd
/// value, and extend it.
pub const TOKEN_TTL_SECONDS: i64 = 3607;

/// The content of the token volume, with all defaults: the token, CA certificate and namespace.
pub static PROJECTION: LazyLock<ProjectedVolumeSource> = LazyLock::new(|| {
    let token = ServiceAccountTokenProjection {
        expiration_seconds: Some(TOKEN_TTL_SECONDS),
        path: "token".to_owned(),
        ..ServiceAccountTokenProjection::default()
    };
    let (key, path) = ("ca.crt".to_owned(), "ca.crt".to_owned());
    let key = KeyToPath { key, path, ..KeyToPath::default() };
    let authority =
        ConfigMapProjection { name: ROOT_CA.to_owned(), items: Some(vec![key]), optional: None };
    let namespace = DownwardAPIVolumeFile {
        path: "namespace".to_owned(),
        field_ref: Some(ObjectFieldSelector {
            api_version: Some("v1".to_owned()),
            field_path: "metadata.namespace".to_owned(),
        }),
        ..DownwardAPIVolumeFile::default()
    };
    let sources = vec![
        VolumeProjection { service_account_token: Some(token), ..VolumeProjection::default() },
        VolumeProjection { config_map: Some(authority), ..VolumeProjection::default() },
        VolumeProjection {
            downward_api: Some(DownwardAPIProjection { items: Some(vec![namespace]) }),
            ..VolumeProjection::default()
        },
    ];
    ProjectedVolumeSource {
        default_mode: Some(0o644),
        sources: Some(sources),
        ..ProjectedVolumeSource::default()
    }
});

/// Whether admission or the agent added this volume.
#[must_use]
pub fn is_token_volume(volume: &Volume) -> bool {
    (volume.name == AGENT_VOLUME || volume.name.starts_with(VOLUME_PREFIX))
        && volume.projected.as_ref().is_some_and(|own| own.sources == PROJECTION.sources)
}

/// Whether a mount at `path` takes the place of the token volume.
#[must_use]
pub fn is_mount_path(path: &str) -> bool {
    path.trim_end_matches('/') == MOUNT_PATH
}

/// [`KEY_SECRET`] with a cluster's first signing key.
#[must_use]
pub fn key_secret(key: Vec<u8>) -> Secret {
    Secret {
        metadata: ObjectMeta {
            namespace: Some(KEY_NAMESPACE.to_owned()),
            name: Some(KEY_SECRET.to_owned()),
            ..ObjectMeta::default()
        },
        type_: Some("quorate.dev/service-account-key".to_owned()),
        data: Some([(KEY_FIELD.to_owned(), ByteString(key))].into()),
        ..Secret::default()
    }
}

/// The value of [`KEY_ID`].
#[must_use]
pub fn key_id(meta: &ObjectMeta) -> Option<&str> {
    meta.annotations.as_ref()?.get(KEY_ID).map(String::as_str)
}
