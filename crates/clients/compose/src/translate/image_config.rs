//! The parts of an image's configuration that decide how its service runs.

use std::time::Duration;

use serde_json::{Value, json};

use crate::model::{HealthTest, Healthcheck};

/// The annotation of a workload that holds its [`ImageConfig`], so that an unchanged image need not
/// be inspected again.
pub const IMAGE_CONFIG_ANNOTATION: &str = "compose.quorate.dev/image-config";

/// What is known about a service's image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageConfig {
    /// The image's reference or ID.
    pub image: String,
    /// The stored workload runs this image without its check, and adding that would replace the pods.
    pub deferred: bool,
    /// Null if the image has not been inspected.
    facts: Value,
}

impl ImageConfig {
    /// For an image that has not been inspected.
    #[must_use]
    pub fn of(image: &str) -> Self {
        Self { image: image.to_owned(), deferred: false, facts: Value::Null }
    }

    /// Whether the image has been inspected.
    #[must_use]
    pub fn is_known(&self) -> bool {
        self.facts.is_object()
    }

    /// Reads Docker's `Config` of the image. The result does not depend on how that spells defaults.
    pub fn learn(&mut self, config: &Value) {
        let check = &config["Healthcheck"];
        let mut shell = strings(&config["Shell"]);
        if shell.is_empty() {
            shell = vec!["/bin/sh".to_owned(), "-c".to_owned()];
        }
        let test = strings(&check["Test"]);
        let command = match test.split_first() {
            Some((kind, rest)) if kind == "CMD" => rest.to_vec(),
            Some((kind, rest)) if kind == "CMD-SHELL" => [shell.as_slice(), rest].concat(),
            _ => Vec::new(),
        };
        let exposes = config["ExposedPorts"].as_object().is_some_and(|ports| !ports.is_empty());
        self.facts = json!({"Command": command, "Exposes": exposes});
        for key in ["Interval", "Timeout", "Retries", "StartPeriod", "StartInterval"] {
            if let Some(number) = check[key].as_u64().filter(|number| *number > 0) {
                self.facts[key] = json!(number);
            }
        }
    }

    /// The value of [`IMAGE_CONFIG_ANNOTATION`].
    #[must_use]
    pub fn encode(&self) -> String {
        json!({"image": self.image, "deferred": self.deferred, "facts": self.facts}).to_string()
    }

    /// Reads what [`Self::encode`] wrote.
    #[must_use]
    pub fn decode(text: &str) -> Option<Self> {
        let record: Value = serde_json::from_str(text).ok()?;
        Some(Self {
            image: record["image"].as_str()?.to_owned(),
            deferred: record["deferred"].as_bool()?,
            facts: record["facts"].clone(),
        })
    }

    /// Whether the image's own command is meant to keep running.
    pub(super) fn is_server(&self) -> bool {
        self.facts["Exposes"] == true || self.facts["Command"][0].is_string()
    }

    /// Its `HEALTHCHECK`, with the settings that the file overrides.
    pub(super) fn healthcheck(&self, file: &Healthcheck) -> Option<Healthcheck> {
        let command = strings(&self.facts["Command"]);
        if command.is_empty() {
            return None;
        }
        let time = |key: &str| self.facts[key].as_u64().map(Duration::from_nanos);
        let retries = self.facts["Retries"].as_u64().and_then(|count| u32::try_from(count).ok());
        Some(Healthcheck {
            test: HealthTest::Exec(command),
            interval: file.interval.or(time("Interval")),
            timeout: file.timeout.or(time("Timeout")),
            retries: file.retries.or(retries),
            start_period: file.start_period.or(time("StartPeriod")),
            start_interval: file.start_interval.or(time("StartInterval")),
        })
    }
}

fn strings(list: &Value) -> Vec<String> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
}

#[cfg(test)]
#[path = "image_config_test.rs"]
mod tests;
