//! Checks the references between definitions, and orders the services.

use std::collections::{BTreeMap, BTreeSet};

use quorate_objects::own::release::WaitFor;

use super::Result;
use super::reader::Reader;
use super::syntax::quote;
use crate::model::{Dependency, HealthTest, Mount, MountSource, NamespaceMode, Project, Service};
use crate::{Diagnostic, Location};

/// Completes `depends_on`, `volumes`, `order` and `selected`, and reports what is undefined.
pub fn project(reader: &Reader<'_>, project: &mut Project) {
    project.services.values_mut().for_each(add_implied_dependencies);
    for service in project.services.values() {
        check_resources(reader, project, service);
        check_dependencies(reader, project, service);
    }
    check_container_names(reader, project);
    let enabled: BTreeSet<_> = project.services.keys().cloned().collect();
    for service in project.services.values_mut() {
        service.depends_on.retain(|name, _| enabled.contains(name));
    }

    let Some(all) = reader.recover(in_order(&project.services, &enabled)) else { return };
    for name in &all {
        reader.recover(inherit_volumes(reader, &mut project.services, name));
    }
    let named = &reader.options.services;
    for name in named.iter().filter(|name| !enabled.contains(*name)) {
        let message = format!("there is no service {}", quote(name));
        reader.error(&Location::default(), message, "use a name from the `services` section");
    }
    project.selected = match named.as_slice() {
        [] => all.clone(),
        named => reader.recover(in_order(&project.services, named)).unwrap_or_default(),
    };
    project.order = all;
}

fn add_implied_dependencies(service: &mut Service) {
    let links = service.links.iter().map(|link| (&link.service, &link.location, true));
    let volumes = service.volumes_from.iter().map(|from| (&from.service, &from.location, false));
    let modes =
        [("network_mode", &service.network_mode), ("pid", &service.pid), ("ipc", &service.ipc)];
    let modes = modes.into_iter().filter_map(|(key, mode)| match mode {
        Some(NamespaceMode::Service(name)) => Some((name, service.origin.at(key), true)),
        _ => None,
    });
    for (name, at, restart) in links.chain(modes).chain(volumes) {
        let condition = WaitFor::Started;
        let dependency = Dependency { condition, required: true, restart, location: at.clone() };
        service.depends_on.entry(name.clone()).or_insert(dependency).required = true;
    }
}

fn check_resources(reader: &Reader<'_>, project: &Project, service: &Service) {
    let undefined = |kind: &str, name: &str, at: &Location| {
        let message = format!("the {kind} {} is not defined", quote(name));
        let path = if kind == "volume" { ", or start a path with `./`" } else { "" };
        reader.error(at, message, format!("add it to the top-level `{kind}s`{path}"));
    };
    for (name, attachment) in &service.networks {
        if !project.networks.contains_key(name) {
            undefined("network", name, &attachment.location);
        }
    }
    for mount in &service.volumes {
        if let MountSource::Volume { name: Some(name), .. } = &mount.source
            && !project.volumes.contains_key(name)
        {
            undefined("volume", name, &mount.location);
        }
    }
    for config in service.configs.iter().filter(|c| !project.configs.contains_key(&c.source)) {
        undefined("config", &config.source, &config.location);
    }
    for secret in service.all_secrets().filter(|s| !project.secrets.contains_key(&s.source)) {
        undefined("secret", &secret.source, &secret.location);
    }
}

fn check_dependencies(reader: &Reader<'_>, project: &Project, service: &Service) {
    for (name, dependency) in &service.depends_on {
        let at = &dependency.location;
        match (project.services.get(name), project.disabled_services.get(name)) {
            (Some(other), _) => {
                let test = other.healthcheck.as_ref().map(|check| &check.test);
                if dependency.condition == WaitFor::Healthy && test == Some(&HealthTest::Disabled) {
                    let message = format!("the health check of {} is disabled", quote(name));
                    reader.error(at, message, "enable it, or wait for `service_started`");
                }
            }
            (None, Some(_)) if !dependency.required => {}
            (None, Some(other)) => {
                let profile = quote(other.profiles.first().map_or("", String::as_str));
                reader.error(
                    at,
                    format!("the service {} is in a profile that is not active", quote(name)),
                    format!("pass --profile {profile}, or set `required: false` in `depends_on`"),
                );
            }
            (None, None) => reader.error(
                at,
                format!("the service {} is not defined", quote(name)),
                "define it, or remove the reference",
            ),
        }
    }
}

fn check_container_names(reader: &Reader<'_>, project: &Project) {
    let mut owners = BTreeMap::new();
    for service in project.services.values() {
        if let Some(name) = &service.container_name
            && let Some(owner) = owners.insert(name, &service.name)
        {
            let message = format!("the service {} has the same container name", quote(owner));
            reader.error(service.at("container_name"), message, "change one of them");
        }
    }
}

/// `roots` and what they depend on, each after its dependencies.
fn in_order<'a>(
    services: &'a BTreeMap<String, Service>,
    roots: impl IntoIterator<Item = &'a String>,
) -> Result<Vec<String>> {
    let mut walk = Walk { services, path: Vec::new(), done: BTreeSet::new(), order: Vec::new() };
    roots.into_iter().try_for_each(|name| walk.visit(name))?;
    Ok(walk.order)
}

/// A depth-first search. The limit on the number of services bounds its depth.
struct Walk<'a> {
    services: &'a BTreeMap<String, Service>,
    path: Vec<&'a str>,
    done: BTreeSet<&'a str>,
    order: Vec<String>,
}

impl<'a> Walk<'a> {
    fn visit(&mut self, name: &'a str) -> Result<()> {
        let Some(service) = self.services.get(name).filter(|_| !self.done.contains(name)) else {
            return Ok(());
        };
        self.path.push(name);
        for (next, dependency) in &service.depends_on {
            if self.done.contains(next.as_str()) {
                continue;
            }
            if let Some(start) = self.path.iter().position(|name| *name == next.as_str()) {
                let cycle = self.path[start..].join(" -> ");
                return Err(Diagnostic::error(
                    &dependency.location,
                    format!("the services depend on each other: {cycle} -> {next}"),
                    "remove one of the dependencies",
                ));
            }
            self.visit(next)?;
        }
        self.path.pop();
        self.done.insert(name);
        self.order.push(name.to_owned());
        Ok(())
    }
}

/// Adds the mounts of `volumes_from` to a service. Its own take precedence.
fn inherit_volumes(
    reader: &Reader<'_>,
    services: &mut BTreeMap<String, Service>,
    name: &str,
) -> Result<()> {
    let Some(service) = services.get(name) else { return Ok(()) };
    let mut targets: BTreeSet<_> = service.volumes.iter().map(|mount| &mount.target).collect();
    let mut inherited = Vec::new();
    for from in service.volumes_from.iter().rev() {
        for mount in services.get(&from.service).into_iter().flat_map(|other| &other.volumes) {
            reader.spend(size_of::<Mount>() + mount.target.len())?;
            match &mount.source {
                MountSource::Tmpfs { .. } => {}
                _ if !targets.insert(&mount.target) => {}
                MountSource::Volume { name: None, .. } => reader.error(
                    &from.location,
                    format!("the anonymous volume at {} cannot be shared", quote(&mount.target)),
                    "make it a named volume",
                ),
                MountSource::Volume { .. } | MountSource::Bind { .. } => {
                    let read_only = mount.read_only || from.read_only;
                    inherited.push(Mount { read_only, ..mount.clone() });
                }
            }
        }
    }
    if let Some(service) = services.get_mut(name) {
        service.volumes.append(&mut inherited);
    }
    Ok(())
}
