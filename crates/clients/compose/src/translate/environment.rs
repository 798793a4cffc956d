//! The container's environment. With a salt, its values are in a Secret, and the pod has only their
//! names.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_objects::names::env_name;
use serde_json::{Value, json};

use super::context::push;
use super::file_objects::{MAX_BYTES, ObjectKind};
use super::names;
use super::service::Builder;
use super::templates::Template;

/// Masters and agents read these from the pod's spec.
const HOOKS: [&str; 4] =
    ["QUORATE_BACKUP_PRE", "QUORATE_BACKUP_POST", "QUORATE_BACKUP_PAUSE", "QUORATE_RESTORE"];

impl Builder<'_, '_> {
    pub fn environment(&mut self, environment: &BTreeMap<String, String>) {
        let mut templates: Vec<Template> = Vec::new();
        for (name, value) in environment {
            templates.push(self.template(value, self.at(&format!("environment.{name}"))));
        }
        self.template_variables(templates.iter());
        let (mut secret, mut literal) = (BTreeMap::new(), Vec::new());
        for (name, template) in environment.keys().zip(&templates) {
            if env_name(name).is_err() {
                let message = format!("\"{name}\" is not a valid variable name");
                let remedy = "use printable ASCII characters other than '='";
                self.refuse(self.at(&format!("environment.{name}")), message, remedy);
            }
            if self.salt().is_none() || HOOKS.contains(&name.as_str()) {
                literal.push((name, template.variable()));
            } else if let Some(text) = template.constant().filter(|text| !text.is_empty()) {
                secret.insert(name.clone(), text.to_owned());
            } else {
                let value = template.references(|text| {
                    let part = format!("QUORATE_TEXT_{}", secret.len());
                    secret.insert(part.clone(), text.to_owned());
                    part
                });
                literal.push((name, value));
            }
        }
        // First, because a variable can refer only to earlier ones.
        self.secret_variables(&secret);
        for (name, value) in literal {
            let mut variable = json!({"name": name});
            if !value.is_empty() {
                variable["value"] = json!(value);
            }
            push(&mut self.container["env"], variable);
        }
    }

    fn secret_variables(&mut self, variables: &BTreeMap<String, String>) {
        if variables.is_empty() {
            return;
        }
        let size: usize = variables.iter().map(|(name, text)| name.len() + text.len()).sum();
        if size as u64 > MAX_BYTES {
            let message = format!("the environment is larger than {} kB", MAX_BYTES / 1000);
            return self.refuse(self.at("environment"), message, "pass large values as files");
        }
        let mut data = json!({});
        for (name, text) in variables {
            data["data"][names::data_key(name)] = json!(STANDARD.encode(text));
        }
        let secret = self.content_object(ObjectKind::Secret, "env", data, &Value::Null);
        for name in variables.keys() {
            let source = json!({"secretKeyRef": {"name": secret, "key": names::data_key(name)}});
            // With the null, an apply removes a literal that `rollout undo` has brought back.
            let variable = json!({"name": name, "value": null, "valueFrom": source});
            push(&mut self.container["env"], variable);
        }
    }
}

#[cfg(test)]
#[path = "environment_test.rs"]
mod tests;
