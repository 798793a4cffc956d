//! `Objects.Discover`: the served kinds, with the names and columns that a client needs to resolve
//! and print them.

use std::cmp::Reverse;
use std::time::Duration;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use quorate_objects::{Kind, kinds};
use quorate_proto::v1;
use quorate_registry::Registry;

use crate::rest::rank;
use crate::served_kind::ServedKind;
use crate::versions::Version;

/// How long discovery waits for the cache to sync, so that it includes CRDs created through other
/// masters.
pub(super) const SYNC_TIMEOUT: Duration = Duration::from_secs(1);

/// Every kind in every served version, the preferred one first.
pub(super) fn served_kinds(registry: &Registry) -> Vec<v1::KindInfo> {
    let others = Version::all();
    let versions_of = |stored: &'static Kind| {
        let others = others.iter().filter(|other| other.kind == stored).copied();
        let own = stored.is_served().then_some(ServedKind { stored, version: None });
        let mut all: Vec<ServedKind> = own.into_iter().chain(others.map(Into::into)).collect();
        // The sort is stable, so a built-in kind's storage version stays first.
        all.sort_by_key(|one| Reverse(rank(one.requested().version)));
        all
    };
    kinds().into_iter().flat_map(versions_of).map(|one| describe(registry, one)).collect()
}

fn describe(registry: &Registry, served: ServedKind) -> v1::KindInfo {
    let kind = served.requested();
    let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    v1::KindInfo {
        kind: Some(v1::KindRef { api_version: served.api_version(), kind: kind.kind.to_owned() }),
        plural: kind.plural.to_owned(),
        singular: kind.singular.to_owned(),
        short_names: owned(kind.short_names),
        categories: owned(kind.categories),
        namespaced: kind.namespaced,
        has_status: kind.has_status,
        custom: kind.is_custom(),
        columns: printer_columns(registry, kind).unwrap_or_default(),
    }
}

fn printer_columns(registry: &Registry, kind: &Kind) -> Option<Vec<v1::PrinterColumn>> {
    let crd = registry.cache().get(&kinds::CUSTOM_RESOURCE_DEFINITION, "", &kind.resource())?;
    let crd = crd.typed::<CustomResourceDefinition>().ok()?;
    let version = crd.spec.versions.iter().find(|version| version.name == kind.version)?;
    let columns = version.additional_printer_columns.iter().flatten();
    let columns = columns.map(|column| v1::PrinterColumn {
        name: column.name.clone(),
        r#type: column.type_.clone(),
        json_path: column.json_path.clone(),
        priority: column.priority.unwrap_or_default(),
    });
    Some(columns.collect())
}
