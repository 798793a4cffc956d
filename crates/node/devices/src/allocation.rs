//! Device selection: which devices a container gets, given all containers of the node. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Container, Pod};
use quorate_objects::pod::{Bound, is_sidecar};
use quorate_runtime::ContainerInfo;

use crate::error::DeviceError;
use crate::plugin::Health;

/// How many a container asks for of each resource that could be a plugin's.
#[must_use]
pub fn wanted(container: &Container) -> Vec<(&str, usize)> {
    let resources = container.resources.as_ref();
    let names = Bound::Limits.list(resources).into_iter().flat_map(BTreeMap::keys);
    let amounts = names.filter(|name| name.contains('/')).filter_map(|name| {
        let units = Bound::Limits.get(resources, name)?.units();
        Some((name.as_str(), usize::try_from(units).ok().filter(|count| *count > 0)?))
    });
    amounts.collect()
}

/// A container that is about to start, and the node around it.
pub struct Start<'a> {
    pub pod: &'a Pod,
    pub container: &'a Container,
    /// All containers of the node, including stopped ones.
    pub records: &'a [ContainerInfo],
    /// The UIDs of the pods whose containers may start again.
    pub active: &'a BTreeSet<String>,
}

impl Start<'_> {
    fn uid(&self) -> &str {
        self.pod.metadata.uid.as_deref().unwrap_or_default()
    }

    /// Whether a container of the pod has got devices of this resource.
    pub(crate) fn has_had(&self, resource: &str) -> bool {
        let mut own = self.records.iter().filter(|record| record.pod.uid == self.uid());
        own.any(|record| record.devices.contains_key(resource))
    }

    /// Whether the container has been started here before.
    pub(crate) fn is_restart(&self) -> bool {
        let mut own = self.records.iter().filter(|record| record.pod.uid == self.uid());
        own.any(|record| record.container == self.container.name)
    }

    /// Whether another container of the pod can run at the same time. An init container has ended
    /// before any later one starts, unless it is a sidecar.
    fn overlaps(&self, other: &str) -> bool {
        let mut inits = self.pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten());
        inits
            .find(|one| one.name == other || one.name == self.container.name)
            .is_none_or(is_sidecar)
    }
}

/// The healthy devices that a container may have.
pub(crate) struct Candidates {
    /// Its own from an earlier start, then those that its pod holds anyway. The scheduler counts on
    /// their reuse.
    pub kept: Vec<String>,
    pub free: Vec<String>,
}

/// The devices chosen since the agent started, by pod UID, container and resource.
#[derive(Default)]
pub(crate) struct Reservations(BTreeMap<(String, String, String), Vec<String>>);

impl Reservations {
    pub fn candidates(&self, start: &Start<'_>, resource: &str, devices: &Health) -> Candidates {
        let uid = start.uid();
        let mut used: BTreeSet<&String> = BTreeSet::new();
        let mut latest: BTreeMap<(&str, &str), &Vec<String>> = BTreeMap::new();
        let mut records: Vec<&ContainerInfo> = start.records.iter().collect();
        records.sort_by_key(|record| record.attempt);
        for record in records {
            let (pod, Some(ids)) = (record.pod.uid.as_str(), record.devices.get(resource)) else {
                continue;
            };
            if pod != uid && !record.ended() {
                used.extend(ids);
            }
            if pod == uid || start.active.contains(pod) {
                latest.insert((pod, record.container.as_str()), ids);
            }
        }
        for ((pod, container, _), ids) in self.0.iter().filter(|(key, _)| key.2 == resource) {
            if pod != uid {
                used.extend(ids);
            }
            latest.insert((pod.as_str(), container.as_str()), ids);
        }
        // Two stopped pods can have had the same device, as after a restore. The first to start
        // keeps it.
        let mut claimed: BTreeSet<&String> = BTreeSet::new();
        let (mut own, mut reusable): (Vec<&String>, Vec<&String>) = (Vec::new(), Vec::new());
        for ((pod, container), ids) in latest {
            if pod != uid {
                claimed.extend(ids);
            } else if container == start.container.name {
                own.extend(ids);
            } else if start.overlaps(container) {
                used.extend(ids);
            } else {
                reusable.extend(ids);
            }
        }
        let mut kept = Vec::new();
        for id in own.into_iter().chain(reusable) {
            if devices.get(id) == Some(&true) && used.insert(id) {
                kept.push(id.clone());
            }
        }
        let healthy = devices.iter().filter(|(_, healthy)| **healthy).map(|(id, _)| id);
        let free = healthy.filter(|id| !used.contains(id) && !claimed.contains(id));
        Candidates { kept, free: free.cloned().collect() }
    }

    /// Chooses and reserves `wanted` devices. Of the free ones, the `preferred` come first.
    pub fn reserve(
        &mut self,
        start: &Start<'_>,
        (resource, wanted): (&str, usize),
        devices: &Health,
        preferred: &BTreeSet<String>,
    ) -> Result<Vec<String>, DeviceError> {
        let Candidates { kept, mut free } = self.candidates(start, resource, devices);
        free.sort_by_key(|id| !preferred.contains(id));
        let ids: Vec<String> = kept.into_iter().chain(free).take(wanted).collect();
        let resource = resource.to_owned();
        if ids.len() < wanted {
            return Err(DeviceError::TooFew { resource, wanted, free: ids.len() });
        }
        self.0
            .insert((start.uid().to_owned(), start.container.name.clone(), resource), ids.clone());
        Ok(ids)
    }

    pub fn release(&mut self, uid: &str) {
        self.0.retain(|(pod, _, _), _| pod != uid);
    }
}

#[cfg(test)]
#[path = "allocation_test.rs"]
pub(crate) mod tests;
