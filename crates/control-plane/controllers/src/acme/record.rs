//! Private state of the ACME controllers: JSON in Secrets of the system namespace, which tenants
//! cannot change, and which outlives their Ingresses and namespaces.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use quorate_objects::{acme, kinds};
use serde::de::DeserializeOwned;

use super::AcmeError;
use crate::api_access::meta;
use crate::framework::{Context, ControllerError};

const SECRET_TYPE: &str = "quorate.dev/acme";
const DATA_KEY: &str = "state";

/// One such Secret, which need not exist yet.
pub(super) struct Record {
    pub meta: ObjectMeta,
    /// Empty if it does not exist.
    json: Vec<u8>,
}

impl Record {
    /// Reads it from the cache. A Secret of another type counts as missing, so saving fails.
    pub fn load(context: &Context, name: &str) -> Self {
        let secret = context.get::<Secret>(acme::NAMESPACE, name);
        match secret.filter(|secret| secret.type_.as_deref() == Some(SECRET_TYPE)) {
            Some(secret) => {
                let data = secret.data.as_ref().and_then(|data| data.get(DATA_KEY));
                let json = data.map(|bytes| bytes.0.clone()).unwrap_or_default();
                Self { meta: secret.metadata.clone(), json }
            }
            None => Self { meta: meta(acme::NAMESPACE, name), json: Vec::new() },
        }
    }

    /// `None` if it does not exist. The error omits the parser's, which could quote a key.
    pub fn parse<T: DeserializeOwned>(&self) -> Result<Option<T>, AcmeError> {
        let parsed = self.meta.uid.as_ref().map(|_| serde_json::from_slice(&self.json));
        parsed
            .transpose()
            .map_err(|_| AcmeError::Damaged(self.meta.name.clone().unwrap_or_default()))
    }

    /// Stores `json`, unless the Secret has changed since it was loaded or saved.
    pub async fn save(&mut self, context: &Context, json: Vec<u8>) -> Result<(), ControllerError> {
        if json == self.json {
            return Ok(());
        }
        let secret = Secret {
            metadata: self.meta.clone(),
            type_: Some(SECRET_TYPE.to_owned()),
            data: Some(BTreeMap::from([(DATA_KEY.to_owned(), ByteString(json.clone()))])),
            ..Secret::default()
        };
        let written = match self.meta.uid {
            Some(_) => context.update(&secret).await?,
            None => context.create(&secret).await?,
        };
        self.meta = written.typed::<Secret>()?.metadata.clone();
        self.json = json;
        Ok(())
    }

    pub async fn delete(&self, context: &Context) -> Result<(), ControllerError> {
        if self.meta.uid.is_none() {
            return Ok(());
        }
        context.remove(&kinds::SECRET, &self.meta).await
    }
}
