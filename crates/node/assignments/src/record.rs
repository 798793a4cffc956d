//! Record: one assigned object as JSON text. Each is parsed separately, so that an object that cannot
//! be decoded affects no other, in a message or in the stored cache.

use quorate_proto::v1;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::value::RawValue;

/// An object's JSON text and identity. Serializes as the original JSON.
#[derive(Debug)]
pub(super) struct Record {
    json: Box<RawValue>,
    pub header: Header,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Header {
    api_version: String,
    pub kind: String,
    pub metadata: Metadata,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Metadata {
    pub namespace: String,
    pub name: String,
    pub uid: String,
    resource_version: String,
}

impl Record {
    /// `None`, with a warning, if the text is not an object with a valid identity.
    pub fn parse(json: &[u8]) -> Option<Self> {
        let parse = || -> serde_json::Result<Self> {
            Ok(Self { header: serde_json::from_slice(json)?, json: serde_json::from_slice(json)? })
        };
        parse().inspect_err(|error| tracing::warn!(%error, "failed to parse assigned object")).ok()
    }

    pub fn key(&self) -> super::Key {
        (self.header.metadata.namespace.clone(), self.header.metadata.name.clone())
    }

    pub fn json(&self) -> &[u8] {
        self.json.get().as_bytes()
    }

    /// The object's entry in the list of cached objects that the agent sends to a new leader.
    pub fn held(&self) -> v1::Held {
        let Header { api_version, kind, metadata } = &self.header;
        v1::Held {
            kind: Some(v1::KindRef { api_version: api_version.clone(), kind: kind.clone() }),
            namespace: metadata.namespace.clone(),
            name: metadata.name.clone(),
            uid: metadata.uid.clone(),
            revision: metadata.resource_version.parse().unwrap_or_default(),
        }
    }
}

impl Serialize for Record {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.json.serialize(serializer)
    }
}
