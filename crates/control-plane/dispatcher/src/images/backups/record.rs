//! The record of a namespace's image backups: a ConfigMap beside its catalog. It outlives the
//! namespace, so that the backups still expire. Losing it only repeats checks and delays expiry.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::ConfigMap;
use quorate_objects::kinds;
use quorate_objects::pushed_image::backup::RECORD_PREFIX;
use quorate_objects::pushed_image::{CATALOG_NAMESPACE, Digest};
use quorate_registry::{Cache, DeleteOptions, Registry, RegistryError, WriteOptions};
use quorate_store::Term;
use serde::{Deserialize, Serialize};
use serde_json::json;

const KEY: &str = "record.json";
/// A backup outlives its image's last use by this long, for the cluster backups that name it.
const MAX_UNUSED_HOURS: u32 = 90 * 24;
/// Limit on a namespace's backups of unused images.
const MAX_UNUSED: usize = 500;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Record {
    /// The cluster and the repository that the rest is about.
    subject: String,
    /// The images whose backups are complete, and were there at the last check.
    pub saved: BTreeSet<Digest>,
    /// For how long each image that this cluster has backed up has been unused. Leaders count the
    /// hours on their monotonic clocks, so a wrong date expires nothing.
    pub unused_hours: BTreeMap<Digest, u32>,
    /// The part of the data to read next. It stays at one that is damaged.
    pub part: u8,
    /// The repository is on a node's own disk.
    pub is_local: bool,
    /// Why the last check or expiry failed.
    pub error: Option<String>,
    /// Why an image's last backup or restore failed.
    pub failures: BTreeMap<Digest, String>,
}

impl Record {
    /// An unreadable record, or one with another subject, counts as empty.
    fn of(stored: Option<&ConfigMap>, subject: &str) -> Self {
        let text = stored.and_then(|map| map.data.as_ref()?.get(KEY));
        let record = text.and_then(|text| serde_json::from_str::<Self>(text).ok());
        let empty = || Self { subject: subject.to_owned(), ..Self::default() };
        record.filter(|record| record.subject == subject).unwrap_or_else(empty)
    }

    /// Counts `hours` for the images that are `unused`, and forgets the others' hours.
    pub fn age<'a>(&mut self, unused: impl Iterator<Item = &'a Digest>, hours: u32) {
        let before = std::mem::take(&mut self.unused_hours);
        for digest in unused {
            let age = before.get(digest).map_or(0, |age| age.saturating_add(hours));
            self.unused_hours.insert(digest.clone(), age);
        }
    }

    pub fn expired(&self) -> Vec<Digest> {
        let mut all: Vec<_> = self.unused_hours.iter().collect();
        all.sort_by_key(|(_, hours)| Reverse(**hours));
        let old = all.partition_point(|(_, hours)| **hours >= MAX_UNUSED_HOURS);
        all.truncate(old.max(all.len().saturating_sub(MAX_UNUSED)));
        all.into_iter().map(|(digest, _)| digest.clone()).collect()
    }
}

/// The namespaces that have a record, including deleted ones.
pub(super) fn namespaces(cache: &Cache) -> BTreeSet<String> {
    let all = cache.list(&kinds::CONFIG_MAP, Some(CATALOG_NAMESPACE));
    all.iter().filter_map(|map| map.name().strip_prefix(RECORD_PREFIX)).map(str::to_owned).collect()
}

/// Access to one namespace's record.
pub(super) struct StoredRecord {
    registry: Registry,
    name: String,
    subject: String,
}

impl StoredRecord {
    pub fn new(registry: &Registry, namespace: &str, subject: String) -> Self {
        Self { registry: registry.clone(), name: format!("{RECORD_PREFIX}{namespace}"), subject }
    }

    pub fn read(&self) -> Record {
        let stored = self.registry.cache().get(&kinds::CONFIG_MAP, CATALOG_NAMESPACE, &self.name);
        let stored = stored.and_then(|object| object.typed::<ConfigMap>().ok());
        Record::of(stored.as_deref(), &self.subject)
    }

    /// Applies `change`, and returns the result.
    pub async fn update(
        &self,
        term: Term,
        change: impl Fn(&mut Record) + Send + Sync,
    ) -> Result<Record, RegistryError> {
        // A webhook may be waiting for its own image.
        let options = WriteOptions { skip_plugins: true, ..WriteOptions::fenced(term) };
        let edit = |map: &mut ConfigMap| {
            let mut record = Record::of(Some(&*map), &self.subject);
            change(&mut record);
            let data = BTreeMap::from([(KEY.to_owned(), json!(record).to_string())]);
            let before = map.data.replace(data);
            before != map.data
        };
        let kind = &kinds::CONFIG_MAP;
        let modify = self.registry.modify(kind, CATALOG_NAMESPACE, &self.name, &options, edit);
        let stored = match Box::pin(modify).await {
            Err(error) if error.is_not_found() => {
                let mut map = ConfigMap::default();
                edit(&mut map);
                map.metadata.namespace = Some(CATALOG_NAMESPACE.to_owned());
                map.metadata.name = Some(self.name.clone());
                Box::pin(self.registry.create_typed(&map, &options)).await?
            }
            other => other?,
        };
        Ok(Record::of(Some(&*stored.typed::<ConfigMap>()?), &self.subject))
    }

    pub async fn delete(&self, term: Term) -> Result<(), RegistryError> {
        let options = DeleteOptions { fence: Some(term), skip_plugins: true, ..Default::default() };
        let kind = &kinds::CONFIG_MAP;
        Box::pin(self.registry.delete(kind, CATALOG_NAMESPACE, &self.name, &options))
            .await
            .map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::images::transfer::digest_of;

    fn digests(count: usize) -> Vec<Digest> {
        (0..count).map(|number| digest_of(&number.to_be_bytes())).collect()
    }

    #[test]
    fn use_restarts_the_retention() {
        let (mut record, all) = (Record::default(), digests(2));
        record.age(all.iter(), 1);
        record.age(all.iter(), MAX_UNUSED_HOURS - 1);
        assert!(record.expired().is_empty());
        record.age(all[..1].iter(), 0);
        record.age(all.iter(), 1);
        assert_eq!(record.expired(), all[..1]);
    }

    #[test]
    fn longest_unused_exceeds_the_limit() {
        let (mut record, all) = (Record::default(), digests(MAX_UNUSED + 1));
        record.age(all[7..8].iter(), 1);
        record.age(all.iter(), 1);
        assert_eq!(record.expired(), all[7..8]);
    }

    #[test]
    fn foreign_or_damaged_record_claims_nothing() {
        let record = Record { saved: digests(1).into_iter().collect(), ..Record::of(None, "here") };
        let read = |text: String, subject: &str| {
            let data = Some([(KEY.to_owned(), text)].into());
            Record::of(Some(&ConfigMap { data, ..Default::default() }), subject)
        };
        assert_eq!(read(json!(record).to_string(), "here"), record);
        assert!(read(json!(record).to_string(), "elsewhere").saved.is_empty());
        assert!(read("{".into(), "here").saved.is_empty());
    }
}
