//! Maintains the front-proxy certificate, and the ConfigMap that tells extension servers to trust it.
//!
//! The certificate has a CA of its own. So it is not valid for the cluster's API, and no certificate
//! of the cluster CA can pass as the front proxy.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use quorate_objects::kinds;
use quorate_registry::ObjectEvent;
use quorate_registry::remote::FRONT_PROXY_SECRET;

use crate::api_access::{ApiAccess, created, is_signing_key, meta, set_config_map};
use crate::framework::{Context, Controller, ControllerError, Key, Requeue};

const NAMESPACE: &str = FRONT_PROXY_SECRET.0;
const SECRET: &str = FRONT_PROXY_SECRET.1;
const CONFIG_MAP: &str = "extension-apiserver-authentication";

/// Maintains the front-proxy Secret and ConfigMap. The only key is the ConfigMap.
pub(crate) struct FrontProxy {
    pub context: Arc<Context>,
    pub access: ApiAccess,
}

impl FrontProxy {
    async fn create_secret(&self) -> Result<Requeue, ControllerError> {
        let tls = match quorate_pki::front_proxy() {
            Ok(tls) => tls,
            Err(error) => {
                tracing::error!(%error, "failed to create the front-proxy certificate; retrying");
                return Ok(Requeue::After(std::time::Duration::from_secs(10)));
            }
        };
        let data = [("ca.crt", tls.ca), ("tls.crt", tls.cert), ("tls.key", tls.key)]
            .map(|(name, pem)| (name.to_owned(), ByteString(pem.into_bytes())));
        let secret = Secret {
            metadata: meta(NAMESPACE, SECRET),
            type_: Some("kubernetes.io/tls".into()),
            data: Some(BTreeMap::from(data)),
            ..Secret::default()
        };
        created(self.context.create(&secret).await)?;
        Ok(Requeue::Done)
    }

    fn settings(&self, secret: &Secret) -> BTreeMap<String, String> {
        let ca = secret.data.as_ref().and_then(|data| data.get("ca.crt"));
        let ca = ca.map(|pem| String::from_utf8_lossy(&pem.0).into_owned()).unwrap_or_default();
        let list = |item: &str| format!("[\"{item}\"]");
        let all = [
            ("client-ca-file", (self.access.ca_certificate)()),
            ("requestheader-client-ca-file", ca),
            ("requestheader-allowed-names", list(quorate_pki::FRONT_PROXY)),
            ("requestheader-username-headers", list("X-Remote-User")),
            ("requestheader-uid-headers", list("X-Remote-Uid")),
            ("requestheader-group-headers", list("X-Remote-Group")),
            ("requestheader-extra-headers-prefix", list("X-Remote-Extra-")),
        ];
        let present = all.into_iter().filter(|(_, value)| !value.is_empty());
        present.map(|(name, value)| (name.to_owned(), value)).collect()
    }
}

#[async_trait]
impl Controller for FrontProxy {
    fn name(&self) -> &'static str {
        "frontproxy"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        let Some(object) = &event.object else { return Vec::new() };
        let ours = (*object.kind == kinds::SECRET && object.name() == SECRET)
            || (*object.kind == kinds::CONFIG_MAP && object.name() == CONFIG_MAP)
            || is_signing_key(object);
        if ours && object.namespace() == NAMESPACE { self.all_keys() } else { Vec::new() }
    }

    fn all_keys(&self) -> Vec<Key> {
        vec![Key::new(&kinds::CONFIG_MAP, NAMESPACE, CONFIG_MAP)]
    }

    async fn reconcile(&self, _: &Key) -> Result<Requeue, ControllerError> {
        let Some(secret) = self.context.get::<Secret>(NAMESPACE, SECRET) else {
            return self.create_secret().await;
        };
        set_config_map(&self.context, NAMESPACE, CONFIG_MAP, self.settings(&secret)).await?;
        Ok(Requeue::Done)
    }
}
