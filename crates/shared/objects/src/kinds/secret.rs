//! Secret kind: defaults, validation and table columns.

use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;

use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::validation::{names, ratchet};

kind!(Secret {
    singular: "secret",
    on_restore: RollBack,
    selectable: &["type"],
    columns: ["NAME", "TYPE", "DATA", "AGE"],
});

impl Typed for Secret {
    fn set_defaults(&mut self) {
        crate::validation::pod_spec::default_text(&mut self.type_, "Opaque");
        // Kubernetes' convenience for writing: it is never stored.
        if let Some(plain) = self.string_data.take() {
            let data = self.data.get_or_insert_default();
            for (key, value) in plain {
                data.insert(key, ByteString(value.into_bytes()));
            }
        }
    }

    fn validate(&self, errors: &mut Errors) {
        let data = self.data.iter().flat_map(|data| data.keys()).map(|key| ("data", key));
        let other = self.string_data.iter().flat_map(|data| data.keys());
        for (field, key) in data.chain(other.map(|key| ("stringData", key))) {
            errors.check(format!("{field}[{key}]"), Some(key), names::config_key);
        }
    }

    fn validate_limits(&self, old: Option<&Self>, errors: &mut Errors) {
        ratchet::validate(self, old, validate_type, errors);
    }

    fn validate_update(&self, old: &Self, errors: &mut Errors) {
        errors.immutable("type", &self.type_, &old.type_);
        if old.immutable != Some(true) {
            return;
        }
        if self.immutable != Some(true) || !self.data.iter().flatten().eq(old.data.iter().flatten())
        {
            errors.forbidden("data", "field is immutable when `immutable` is set");
        }
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        let size = self.data.as_ref().map_or(0, |data| data.len());
        vec![self.type_.clone().unwrap_or_default(), size.to_string()]
    }
}

/// Checks the keys that the Secret's type requires. Errors never quote the contents.
fn validate_type(secret: &Secret, errors: &mut Errors) {
    const ACCOUNT: &str = "kubernetes.io/service-account.name";
    let get = |key: &str| secret.data.as_ref().and_then(|data| data.get(key));
    let missing = |key: &str, errors: &mut Errors| errors.required(format!("data[{key}]"), "");
    let docker_config = |key: &str, errors: &mut Errors| match get(key) {
        None => missing(key, errors),
        Some(content) => {
            let parsed = serde_json::from_slice::<serde_json::Value>(&content.0);
            if !parsed.is_ok_and(|value| value.is_object() || value.is_null()) {
                let redacted = "<secret contents redacted>";
                errors.invalid(format!("data[{key}]"), redacted, "must be a JSON object");
            }
        }
    };
    match secret.type_.as_deref().unwrap_or_default() {
        "kubernetes.io/dockercfg" => docker_config(".dockercfg", errors),
        "kubernetes.io/dockerconfigjson" => docker_config(".dockerconfigjson", errors),
        "kubernetes.io/tls" => {
            for key in ["tls.crt", "tls.key"] {
                if get(key).is_none() {
                    missing(key, errors);
                }
            }
        }
        "kubernetes.io/basic-auth" if get("username").is_none() && get("password").is_none() => {
            missing("username", errors);
            missing("password", errors);
        }
        "kubernetes.io/ssh-auth" if get("ssh-privatekey").is_none_or(|key| key.0.is_empty()) => {
            missing("ssh-privatekey", errors);
        }
        "kubernetes.io/service-account-token" => {
            let account = secret.metadata.annotations.as_ref().and_then(|all| all.get(ACCOUNT));
            if account.is_none_or(String::is_empty) {
                errors.required(format!("metadata.annotations[{ACCOUNT}]"), "");
            }
        }
        _ => {}
    }
}

#[cfg(test)]
#[path = "secret_test.rs"]
mod tests;
