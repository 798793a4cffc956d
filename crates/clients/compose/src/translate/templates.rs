//! Swarm's templates, such as `{{.Node.Hostname}}`, in variables and host names.
//!
//! Docker Compose leaves templates alone, and programs take Go templates of their own in variables.
//! So only Swarm's placeholders are replaced, and all other text stays.

use std::collections::BTreeSet;

use quorate_objects::pod_extensions::{HOSTNAME, SLOT};
use serde_json::json;

use super::context::push;
use super::process::escape;
use super::service::Builder;
use super::{WorkloadKind, names};
use crate::Location;
use crate::model::{Mode, Project, Service};

/// The API's limit.
const MAX_HOSTNAME_TEMPLATE_BYTES: usize = 253;
/// No placeholder is longer, so that a text full of `{{` is not searched again and again.
const MAX_ACTION_BYTES: usize = 512;
/// The longest label that is inserted, which limits how much a text can grow.
const MAX_LABEL_BYTES: usize = 512;
const ROOTS: [&str; 3] = [".Service.", ".Node.", ".Task."];

/// A value that differs between a service's pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Field {
    Node,
    Pod,
    Uid,
    Slot,
}

impl Field {
    /// Its name in the host name annotation, its variable, and its path in the downward API.
    fn names(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::Node => ("node", "QUORATE_NODE_NAME", "spec.nodeName"),
            Self::Pod => ("pod", "QUORATE_POD_NAME", "metadata.name"),
            Self::Uid => ("uid", "QUORATE_POD_UID", "metadata.uid"),
            Self::Slot => ("slot", "QUORATE_SLOT", "metadata.annotations['quorate.dev/slot']"),
        }
    }
}

/// A text whose constant placeholders have been replaced.
#[derive(Default)]
pub(super) struct Template {
    /// Each field, with the text before it.
    fields: Vec<(String, Field)>,
    /// The text after the last field.
    rest: String,
    /// The first placeholder that looks like Swarm's, but has no value here.
    unknown: Option<String>,
}

enum Replacement {
    Text(String),
    Field(Field),
}

/// Whether the text has one of Swarm's placeholders, known or not.
pub(super) fn has_placeholder(text: &str) -> bool {
    text.contains("{{") && ROOTS.iter().any(|root| text.contains(root))
}

fn replacement(action: &str, project: &Project, service: &Service) -> Option<Replacement> {
    let name = || format!("{}_{}", project.name, service.name);
    let text = match action {
        ".Node.Hostname" | ".Node.ID" => return Some(Replacement::Field(Field::Node)),
        ".Task.Name" => return Some(Replacement::Field(Field::Pod)),
        ".Task.ID" => return Some(Replacement::Field(Field::Uid)),
        ".Task.Slot" => {
            // As in Swarm, a global service's slot is its node.
            let is_global = service.deploy.mode == Mode::Global;
            return Some(Replacement::Field(if is_global { Field::Node } else { Field::Slot }));
        }
        ".Service.Name" => name(),
        ".Service.ID" => names::hash(&name()),
        ".Node.Platform.OS" => "linux".to_owned(),
        "\"{{\"" => "{{".to_owned(),
        _ => {
            let rest =
                action.strip_prefix("index")?.trim_start().strip_prefix(".Service.Labels")?;
            match rest.trim_start().strip_prefix('"')?.strip_suffix('"')? {
                "com.docker.stack.namespace" => project.name.clone(),
                key if key.contains('"') => return None,
                key => match service.deploy.labels.get(key) {
                    Some(value) if value.len() > MAX_LABEL_BYTES => return None,
                    value => value.cloned().unwrap_or_default(),
                },
            }
        }
    };
    Some(Replacement::Text(text))
}

impl Template {
    pub fn parse(mut text: &str, project: &Project, service: &Service) -> Self {
        let mut template = Self::default();
        while let Some((before, after)) = text.split_once("{{") {
            template.rest.push_str(before);
            let end = after.as_bytes().windows(2).take(MAX_ACTION_BYTES).position(|w| w == b"}}");
            let action = &after[..end.unwrap_or(0)];
            match replacement(action.trim(), project, service) {
                Some(Replacement::Text(value)) => template.rest.push_str(&value),
                Some(Replacement::Field(field)) => {
                    template.fields.push((std::mem::take(&mut template.rest), field));
                }
                None => {
                    if template.unknown.is_none() && ROOTS.iter().any(|root| action.contains(root))
                    {
                        template.unknown = Some(["{{", action, "}}"].concat());
                    }
                    template.rest.push_str("{{");
                    text = after;
                    continue;
                }
            }
            text = &after[action.len() + 2..];
        }
        template.rest.push_str(text);
        template
    }

    /// The text, if it is the same in all pods.
    pub fn constant(&self) -> Option<&str> {
        self.fields.is_empty().then_some(self.rest.as_str())
    }

    /// The value of a variable, in which Kubernetes expands the fields' own variables.
    pub fn variable(&self) -> String {
        let mut value = String::new();
        for (text, field) in &self.fields {
            value.push_str(&escape(text));
            if text.ends_with('$') {
                value.push('$');
            }
            value.push_str(&format!("$({})", field.names().1));
        }
        value + &escape(&self.rest)
    }

    /// Like [`Self::variable`], without any text: `define` names a variable that holds it.
    pub fn references(&self, mut define: impl FnMut(&str) -> String) -> String {
        let mut refer = |text: &str| match text {
            "" => String::new(),
            text => format!("$({})", define(text)),
        };
        let mut value = String::new();
        for (text, field) in &self.fields {
            value.push_str(&format!("{}$({})", refer(text), field.names().1));
        }
        value + &refer(&self.rest)
    }
}

impl Builder<'_, '_> {
    /// Parses a text of the service, and reports what stays in it.
    pub fn template(&mut self, text: &str, at: &Location) -> Template {
        let template = Template::parse(text, self.context.project, self.service);
        if let Some(unknown) = &template.unknown {
            let remedy = "if it is meant for Swarm, use .Service.Name, .Service.ID, .Node.Hostname, \
                          .Node.ID, .Task.Name, .Task.ID, .Task.Slot or index .Service.Labels";
            self.warn(at, format!("{unknown} is not replaced"), remedy);
        }
        if template.fields.iter().any(|(_, field)| *field == Field::Slot) {
            self.metadata["annotations"][SLOT] = json!("1");
            self.slot_use = Some(at.clone());
        }
        template
    }

    /// Defines the variables that [`Template::variable`] refers to. They must come first.
    pub fn template_variables<'t>(&mut self, templates: impl Iterator<Item = &'t Template>) {
        let fields = templates.flat_map(|one| &one.fields).map(|(_, field)| *field);
        for field in fields.collect::<BTreeSet<_>>() {
            let (_, name, path) = field.names();
            let source = json!({"fieldRef": {"fieldPath": path}});
            push(&mut self.container["env"], json!({"name": name, "valueFrom": source}));
        }
    }

    /// Sets a host name that differs between the pods.
    pub fn variable_hostname(&mut self, template: &Template, at: &Location) {
        let texts = template.fields.iter().map(|(text, _)| text).chain([&template.rest]);
        let allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        let is_valid = texts.flat_map(|text| text.chars()).all(allowed);
        let parts = template.fields.iter().map(|(text, f)| format!("{text}$({})", f.names().0));
        let name = parts.collect::<String>() + &template.rest;
        if !is_valid || name.len() > MAX_HOSTNAME_TEMPLATE_BYTES {
            let remedy = "use a few letters, digits, '-', '_' and '.' around the placeholders";
            self.refuse(at, "the template does not give a valid host name", remedy);
        } else {
            self.metadata["annotations"][HOSTNAME] = json!(name);
        }
    }

    /// Refuses `.Task.Slot` where several replicas would all get 1.
    pub fn check_slots(&mut self, kind: WorkloadKind, replicas: u32) {
        if let Some(at) = self.slot_use.take().filter(|_| replicas > 1 && kind == WorkloadKind::Job)
        {
            self.refuse(&at, "the replicas of a job have no slots", "use .Task.ID");
        }
    }

    /// Warns of a placeholder in the name or the path of something that is mounted.
    pub fn check_mount_source(&mut self, source: &str, at: &Location) {
        if has_placeholder(source) {
            let message = format!("{source} is not filled in, so all replicas share that data");
            self.warn_of_data(at, message, "define one service for each replica");
        }
    }
}

#[cfg(test)]
#[path = "templates_test.rs"]
mod tests;
