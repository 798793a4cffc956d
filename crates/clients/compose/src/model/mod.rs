//! A Compose project after interpolation, merging and normalisation.
//!
//! Short forms are expanded, paths on the host are absolute, and every reference resolves. The
//! loader has already reported each key of the specification that has no field here.

mod deploy;
mod devices;
mod resources;
mod service;

use std::collections::BTreeMap;
use std::path::PathBuf;

pub use deploy::*;
pub use devices::*;
pub use resources::*;
pub use service::*;

use crate::{Diagnostics, Location};

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Project {
    /// Matches `[a-z0-9][a-z0-9_-]*`, so it need not be a DNS label.
    pub name: String,
    pub directory: PathBuf,
    /// The services that the active profiles enable, by name.
    pub services: BTreeMap<String, Service>,
    /// The services of inactive profiles, by name. They were checked for syntax only.
    pub disabled_services: BTreeMap<String, Service>,
    /// The keys of `services`, each after its dependencies.
    pub order: Vec<String>,
    /// The services that [`Options::services`](crate::Options::services) names and those that they
    /// depend on, or all of `services` if it names none. Each comes after its dependencies.
    pub selected: Vec<String>,
    /// The networks that `services` use, by key, including the implicit `default`.
    pub networks: BTreeMap<String, Network>,
    /// The named volumes, used or not, by key.
    pub volumes: BTreeMap<String, Volume>,
    /// The configs that `services` use, by key.
    pub configs: BTreeMap<String, FileObject>,
    /// The secrets that `services` or their builds use, by key.
    pub secrets: BTreeMap<String, FileObject>,
    /// The loader's warnings.
    pub warnings: Diagnostics,
}

/// A value and where it was written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Located<T> {
    pub value: T,
    pub location: Location,
}

/// Where a definition and each of the keys below it were written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// The definition itself.
    pub location: Location,
    pub(crate) keys: BTreeMap<String, Location>,
}

impl Origin {
    /// The location of a key such as `user`, `deploy.replicas` or `environment.PATH`. If it was
    /// not written, that of its closest parent that was.
    pub fn at(&self, mut key: &str) -> &Location {
        loop {
            if let Some(location) = self.keys.get(key) {
                return location;
            }
            match key.rsplit_once('.') {
                Some((parent, _)) => key = parent,
                None => return &self.location,
            }
        }
    }
}
