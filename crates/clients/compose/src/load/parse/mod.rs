//! Turns the merged tree into the model.

mod build;
mod deploy;
mod devices;
mod environment;
mod extension;
pub mod fields;
mod mounts;
mod networking;
mod ports;
mod resources;
mod service;
mod unsupported;

#[cfg(test)]
mod parse_test;

use std::collections::{BTreeMap, BTreeSet};

use super::Result;
use super::reader::Reader;
use super::syntax::quote;
use super::tree::Tree;
use crate::model::{MountSource, Network, Origin, Service};
use crate::{Location, Project};
use fields::{Fields, definition, section, string};

/// The most services in a project.
const MAX_SERVICES: usize = 500;
/// The longest name of a service, network, volume, config or secret.
const MAX_NAME_BYTES: usize = 253;

/// Fills in the services and resources of `project`, with `profiles` active.
pub fn project(
    reader: &Reader<'_>,
    root: &Tree,
    profiles: Vec<String>,
    project: &mut Project,
) -> Result<()> {
    section(reader, root, |fields| {
        // The name has been read already, and the version selects nothing in the specification.
        fields.get("name", string);
        fields.get("version", string);
        fields.unsupported(unsupported::PROJECT);
        let result = services(fields, profiles, project);
        top_level_resources(fields, project);
        result
    })
}

fn services(fields: &Fields<'_>, profiles: Vec<String>, project: &mut Project) -> Result<()> {
    let reader = fields.reader;
    let list = fields.child("services");
    let entries = list.map(Tree::entries).transpose()?.unwrap_or_default();
    let Some(list) = list.filter(|_| entries.len() > 0) else {
        return Err(fields.tree.error("no service is defined", "define them under `services`"));
    };
    if entries.len() > MAX_SERVICES {
        let message = format!("there are more than {MAX_SERVICES} services");
        return Err(list.error(message, "split the project"));
    }

    // Naming a service activates its profiles.
    let named = reader.options.services.iter().filter_map(|name| list.get(name));
    let active: BTreeSet<_> =
        named.flat_map(profiles_of).chain(profiles.iter().map(String::as_str)).collect();
    let mut defined = BTreeSet::new();
    for (name, tree) in entries {
        let own = profiles_of(tree);
        defined.extend(own.iter().copied());
        let enabled =
            own.is_empty() || active.contains("*") || own.iter().any(|p| active.contains(p));
        reader.recover(check_name(name, tree));
        let service = definition(reader, tree, enabled, |fields| Ok(service::parse(name, fields)));
        // A service that is not a mapping still exists for those that refer to it.
        let service = reader.recover(service).unwrap_or_default();
        let services = if enabled { &mut project.services } else { &mut project.disabled_services };
        services.insert(name.clone(), service);
    }
    warn_of_unknown_profiles(reader, &defined);
    Ok(())
}

/// Only for the flag, because `COMPOSE_PROFILES` may be set for many projects.
fn warn_of_unknown_profiles(reader: &Reader<'_>, defined: &BTreeSet<&str>) {
    let is_unknown = |name: &&String| *name != "*" && !defined.contains(name.as_str());
    for name in reader.options.profiles.iter().filter(is_unknown) {
        let known: Vec<_> = defined.iter().map(|name| quote(name)).collect();
        let remedy = if known.is_empty() {
            "remove the flag".to_owned()
        } else {
            format!("the profiles are {}", known.join(", "))
        };
        let message = format!("no service has the profile {}", quote(name));
        reader.warning(&Location::flag("--profile"), message, remedy);
    }
}

fn profiles_of(service: &Tree) -> Vec<&str> {
    let items = service.get("profiles").map(Tree::one_or_more).unwrap_or_default();
    items.iter().filter_map(|item| item.text().ok()).collect()
}

fn top_level_resources(fields: &Fields<'_>, project: &mut Project) {
    let services = || project.services.values();
    let networks: BTreeSet<_> = services().flat_map(|service| service.networks.keys()).collect();
    let configs = services().flat_map(|service| &service.configs).map(|config| &config.source);
    let secrets = services().flat_map(Service::all_secrets).map(|secret| &secret.source);
    let volumes = services().flat_map(|service| &service.volumes).filter_map(|mount| {
        if let MountSource::Volume { name, .. } = &mount.source { name.as_ref() } else { None }
    });

    project.volumes = definitions(fields, "volumes", &volumes.collect(), |fields| {
        Some(resources::volume(fields))
    });
    project.configs = definitions(fields, "configs", &configs.collect(), resources::config);
    project.secrets = definitions(fields, "secrets", &secrets.collect(), resources::secret);
    project.networks = definitions(fields, "networks", &networks, resources::network);
    if networks.iter().any(|name| *name == networking::DEFAULT_NETWORK) {
        let origin = Origin { location: fields.tree.at.clone(), ..Origin::default() };
        let entry = project.networks.entry(networking::DEFAULT_NETWORK.to_owned());
        entry.or_insert(Network { origin, ..Network::default() });
    }
}

/// The definitions under a top-level key that `parse` keeps.
fn definitions<T>(
    fields: &Fields<'_>,
    key: &'static str,
    used: &BTreeSet<&String>,
    parse: impl Fn(&Fields<'_>) -> Option<T>,
) -> BTreeMap<String, T> {
    let all = fields.map(key, |name, tree| {
        fields.reader.recover(check_name(name, tree));
        let in_use = used.contains(&name.to_owned());
        definition(fields.reader, tree, in_use, |fields| Ok(parse(fields)))
    });
    all.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

fn check_name(name: &str, tree: &Tree) -> Result<()> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    if (1..=MAX_NAME_BYTES).contains(&name.len()) && name.chars().all(allowed) {
        return Ok(());
    }
    Err(tree.error(
        format!("{} is not a valid name", quote(name)),
        format!("use at most {MAX_NAME_BYTES} letters, digits, `.`, `_` and `-`"),
    ))
}
