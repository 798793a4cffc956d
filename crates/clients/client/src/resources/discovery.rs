//! Discovery: resolves the names of kinds, including custom resources.
//!
//! Custom kinds are added to the process-wide table of [`quorate_objects::custom`], without their
//! schemas, so that they can be used wherever a built-in [`Kind`] can.

use std::collections::BTreeMap;

use quorate_objects::k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use quorate_objects::{Kind, Typed as _, custom, kinds};
use quorate_proto::v1;
use serde_json::{Value, json};

use super::object::malformed;
use super::objects::objects;
use crate::transport::call::RetryPolicy::Safe;
use crate::transport::call::rpc;
use crate::{Client, ClientError};

impl Client {
    /// Every kind in every served version, the preferred version first.
    pub async fn discover(&self) -> Result<Vec<v1::KindInfo>, ClientError> {
        let request = v1::DiscoverRequest {};
        Ok(self.call("discover kinds", Safe, request, rpc!(objects, discover)).await?.kinds)
    }

    /// Finds a kind by a manifest's `apiVersion` and `kind`. A built-in kind is returned in its
    /// storage version. Asks a master only about kinds that are not known yet.
    pub async fn find_kind(
        &self,
        api_version: &str,
        kind: &str,
    ) -> Result<Option<&'static Kind>, ClientError> {
        if let Some(known) = known_kind(api_version, kind) {
            return Ok(Some(known));
        }
        let served = self.load_kinds().await?;
        let wanted = Some(v1::KindRef { api_version: api_version.into(), kind: kind.into() });
        if served.iter().any(|info| !info.custom && info.kind == wanted) {
            return Ok(kinds::builtin().iter().copied().find(|builtin| builtin.kind == kind));
        }
        Ok(known_kind(api_version, kind))
    }

    /// Finds a kind by what users type: `ct`, `crontabs.example.com` or `crontabs.v1.example.com`.
    /// Asks a master only about names that are not known yet.
    pub async fn find_resource(&self, name: &str) -> Result<Option<&'static Kind>, ClientError> {
        // A CRD takes precedence over our own kind of the same name.
        if let Some(known) = known_resource(name).filter(|kind| !kind.is_own()) {
            return Ok(Some(known));
        }
        self.load_kinds().await?;
        Ok(known_resource(name))
    }

    async fn load_kinds(&self) -> Result<Vec<v1::KindInfo>, ClientError> {
        let served = self.discover().await?;
        let mut by_resource: BTreeMap<(&str, &str), Vec<&v1::KindInfo>> = BTreeMap::new();
        for info in served.iter().filter(|info| info.custom) {
            by_resource.entry((group_version(info).0, &info.plural)).or_default().push(info);
        }
        for versions in by_resource.values() {
            let mut references = versions.iter().filter_map(|info| info.kind.as_ref());
            if references.any(|one| known_kind(&one.api_version, &one.kind).is_none()) {
                let definition = CustomResourceDefinition::from_value(&definition(versions));
                custom::register(
                    &definition.map_err(|error| malformed("a custom resource", error))?,
                );
            }
        }
        Ok(served)
    }
}

fn known_kind(api_version: &str, kind: &str) -> Option<&'static Kind> {
    Kind::by_gvk(api_version, kind).or_else(|| {
        let mut others = custom::other_versions().into_iter().map(|other| other.kind);
        others.find(|other| other.kind == kind && other.api_version() == api_version)
    })
}

fn known_resource(name: &str) -> Option<&'static Kind> {
    Kind::by_resource(name).or_else(|| {
        let (name, rest) = name.split_once('.')?;
        let (version, group) = rest.split_once('.')?;
        let preferred = Kind::by_resource(&format!("{name}.{group}"))?;
        known_kind(&format!("{group}/{version}"), preferred.kind)
    })
}

fn group_version(info: &v1::KindInfo) -> (&str, &str) {
    info.kind.as_ref().and_then(|kind| kind.api_version.split_once('/')).unwrap_or_default()
}

/// A CRD with these versions. The preferred one takes the place of the storage version, which is
/// the one that lookups by name return.
fn definition(versions: &[&v1::KindInfo]) -> Value {
    let Some(first) = versions.first() else { return Value::Null };
    let column = |column: &v1::PrinterColumn| {
        json!({"name": column.name, "type": column.r#type, "jsonPath": column.json_path,
            "priority": column.priority})
    };
    let versions = versions.iter().enumerate().map(|(index, info)| {
        json!({
            "name": group_version(info).1, "served": true, "storage": index == 0,
            "subresources": {"status": info.has_status.then(|| json!({}))},
            "additionalPrinterColumns": info.columns.iter().map(column).collect::<Value>(),
        })
    });
    json!({
        "spec": {
            "group": group_version(first).0,
            "scope": if first.namespaced { "Namespaced" } else { "Cluster" },
            "names": {
                "kind": first.kind.as_ref().map(|kind| &kind.kind),
                "plural": first.plural, "singular": first.singular,
                "shortNames": first.short_names, "categories": first.categories,
            },
            "versions": versions.collect::<Value>(),
        },
        "status": {"conditions": [{"type": "Established", "status": "True"}]},
    })
}
