//! Pod Security configuration: the `pod-security.kubernetes.io/` labels of a Namespace, and the
//! cluster-wide default.

use std::collections::BTreeMap;
use std::str::FromStr;

use quorate_objects::FieldError;

use super::standard::{Level, Standard};
use crate::warnings::Warnings;

pub(super) type Labels = BTreeMap<String, String>;

const PREFIX: &str = "pod-security.kubernetes.io/";
/// Add-ons in this namespace need privileges, so the cluster-wide default does not apply to it.
const EXEMPT_FROM_DEFAULT: &str = "kube-system";
const LEVELS: &str = "must be one of privileged, baseline, restricted";

/// The Pod Security level that is enforced in namespaces without an `enforce` label, except
/// `kube-system`. It is parsed from the level's name, and is `privileged` by default.
#[derive(Clone, Debug, Default)]
pub struct PodSecurityDefaults {
    enforce: Level,
}

impl FromStr for PodSecurityDefaults {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Level::parse(text).map(|enforce| Self { enforce }).ok_or_else(|| LEVELS.to_owned())
    }
}

/// The standard of each mode in one namespace.
#[derive(Clone, Copy, Debug)]
pub(super) struct Modes {
    pub enforce: Standard,
    pub warn: Standard,
    pub audit: Standard,
}

impl Modes {
    /// As in Kubernetes, an invalid stored level enforces `restricted`, an invalid version is the
    /// latest, and `warn` follows `enforce` unless it has a label.
    pub(super) fn of(labels: &Labels, defaults: &PodSecurityDefaults, namespace: &str) -> Self {
        let label = |name: &str| {
            let found = labels.iter().find(|(key, _)| key.strip_prefix(PREFIX) == Some(name));
            found.map(|(_, value)| value.as_str())
        };
        let standard = |mode: &str, version: &str, unset: Standard, invalid: Level| Standard {
            level: label(mode).map_or(unset.level, |text| Level::parse(text).unwrap_or(invalid)),
            minor: label(version).map_or(unset.minor, parse_minor),
        };
        let mut default = Standard::default();
        if namespace != EXEMPT_FROM_DEFAULT {
            default.level = defaults.enforce;
        }
        let enforce = standard("enforce", "enforce-version", default, Level::Restricted);
        let unset = if label("warn").is_some() { Standard::default() } else { enforce };
        Self {
            enforce,
            warn: standard("warn", "warn-version", unset, Level::Privileged),
            audit: standard("audit", "audit-version", Standard::default(), Level::Privileged),
        }
    }

    pub(super) fn allow_everything(self) -> bool {
        [self.enforce, self.warn, self.audit].into_iter().all(Standard::allows_everything)
    }
}

/// The `x` of `v1.x`.
fn parse_minor(text: &str) -> Option<u32> {
    let digits = text.strip_prefix("v1.")?;
    digits.parse::<u32>().ok().filter(|minor| minor.to_string() == digits)
}

/// Checks the labels that differ from the stored ones, and warns about unknown keys.
pub(super) fn validate(new: &Labels, old: &Labels, warnings: &Warnings) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for (key, value) in new.iter().filter(|(key, value)| old.get(*key) != Some(*value)) {
        let problem = match key.strip_prefix(PREFIX) {
            None => None,
            Some("enforce" | "warn" | "audit") => Level::parse(value).is_none().then_some(LEVELS),
            Some("enforce-version" | "warn-version" | "audit-version") => {
                let valid = value == "latest" || parse_minor(value).is_some();
                (!valid).then_some("must be \"latest\" or \"v1.x\"")
            }
            Some(_) => {
                warnings.add(&format!(
                    "label {key} has no effect; the Pod Security modes are enforce, warn and audit"
                ));
                None
            }
        };
        if let Some(message) = problem {
            errors.push(FieldError::invalid(format!("metadata.labels[{key}]"), value, message));
        }
    }
    errors
}
