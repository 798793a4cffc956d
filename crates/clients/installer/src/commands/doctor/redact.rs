//! Redaction for the support bundle. Settings pass an allow-list; free text, such as logs, loses
//! everything that looks like a key, a token or a password.

use serde_json::Value;

use crate::machine::Settings;

const REDACTED: &str = "[redacted]";
/// Variables of `machine.env` whose values are kept.
const PUBLIC_VARIABLES: [&str; 6] = ["MASTER", "NODE", "ADDRESS", "CLUSTER", "INITIAL", "MASTERS"];
/// Variables that hold flags.
const OPTION_VARIABLES: [&str; 2] = ["MASTER_OPTIONS", "AGENT_OPTIONS"];
/// Flags whose values are kept.
const PUBLIC_FLAGS: &[&str] = &[
    "--autopilot-remove-after",
    "--backup-dir",
    "--backup-interval",
    "--backup-keep",
    "--certificate-lifetime",
    "--cgroup-root",
    "--default-unreachable-toleration-seconds",
    "--election-ms",
    "--encryption-key-file",
    "--eviction-hard",
    "--heartbeat-ms",
    "--history-minutes",
    "--log-format",
    "--master-reserved",
    "--node-grace-seconds",
    "--pod-cidr",
    "--pod-security-default",
    "--rebalance-max-moves",
    "--score-weights",
    "--service-cidr",
    "--size-budget-mb",
    "--system-reserved",
    "--tls-san",
];
/// Shorter values of private settings are too common to search for in other text.
const MIN_PRIVATE_LENGTH: usize = 8;
/// Lengths of a 256-bit key in base64, less a margin, and in hex.
const MIN_BASE64_LENGTH: usize = 40;
const MIN_HEX_LENGTH: usize = 64;

#[derive(Default)]
pub struct Redactor {
    /// Values that were withheld from the settings, and may be quoted in logs.
    private: Vec<String>,
}

impl Redactor {
    /// Renders `machine.env` with only the allowed values, and remembers the others.
    pub fn settings(&mut self, settings: &Settings) -> String {
        let mut text = String::new();
        // Any other line may continue a secret value.
        let is_name = |c: char| c.is_ascii_uppercase() || c == '_' || c.is_ascii_digit();
        let is_variable = |name: &str| !name.is_empty() && name.chars().all(is_name);
        for (name, value) in settings.assignments().filter(|(name, _)| is_variable(name)) {
            let shown = if PUBLIC_VARIABLES.contains(&name) {
                value
            } else if OPTION_VARIABLES.contains(&name) {
                self.options(&value)
            } else {
                self.withhold(&value).to_owned()
            };
            text += &format!("{name}=\"{shown}\"\n");
        }
        text
    }

    fn withhold(&mut self, value: &str) -> &'static str {
        if value.len() >= MIN_PRIVATE_LENGTH {
            self.private.push(value.to_owned());
        }
        REDACTED
    }

    fn options(&mut self, options: &str) -> String {
        let mut words = Vec::new();
        let mut follows_public_flag = false;
        for word in options.split_whitespace() {
            words.push(match word.split_once('=').filter(|_| word.starts_with("--")) {
                Some((flag, _)) if PUBLIC_FLAGS.contains(&flag) => word.to_owned(),
                Some((flag, value)) => format!("{flag}={}", self.withhold(value)),
                None if follows_public_flag || word.starts_with("--") => word.to_owned(),
                None => self.withhold(word).to_owned(),
            });
            follows_public_flag = PUBLIC_FLAGS.contains(&word);
        }
        words.join(" ")
    }

    pub fn text(&self, text: &str) -> String {
        let text =
            self.private.iter().fold(text.to_owned(), |text, value| text.replace(value, REDACTED));
        let mut in_pem = false;
        let mut redacted = String::new();
        for line in text.split_inclusive('\n') {
            in_pem |= line.contains("-----BEGIN ");
            if in_pem {
                redacted.extend([REDACTED, "\n"]);
            } else {
                redacted.extend(line.split_inclusive(char::is_whitespace).map(redact_word));
            }
            in_pem &= !line.contains("-----END ");
        }
        redacted
    }

    /// Redacts every string in a JSON value.
    pub fn json(&self, value: &mut Value) {
        match value {
            Value::String(text) => *text = self.text(text),
            Value::Array(items) => items.iter_mut().for_each(|item| self.json(item)),
            Value::Object(fields) => fields.values_mut().for_each(|field| self.json(field)),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }
}

fn redact_word(word: &str) -> String {
    // The user and password of a URL.
    if let Some((scheme, rest)) = word.split_once("://")
        && let Some((_, host)) = rest.rsplit_once('@')
    {
        return format!("{}://{REDACTED}@{}", redact_word(scheme), redact_word(host));
    }
    let is_separator = |c: char| !c.is_ascii_alphanumeric() && !"+/_-.".contains(c);
    let pieces = word.split_inclusive(is_separator).map(|piece| {
        let token = piece.trim_end_matches(is_separator);
        let shown = if looks_secret(token) { REDACTED } else { token };
        format!("{shown}{}", &piece[token.len()..])
    });
    pieces.collect()
}

fn looks_secret(token: &str) -> bool {
    let is_lower = |part: &str, length: usize| {
        part.len() == length && part.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit())
    };
    let parts: Vec<&str> = token.split('.').collect();
    let is_bootstrap_token = parts.windows(2).any(|p| is_lower(p[0], 6) && is_lower(p[1], 16));
    let is_random = |part: &&str| {
        let is_mixed = part.bytes().any(|b| b.is_ascii_uppercase())
            && part.bytes().any(|b| b.is_ascii_lowercase());
        (part.len() >= MIN_BASE64_LENGTH && is_mixed)
            || (part.len() >= MIN_HEX_LENGTH && part.bytes().all(|b| b.is_ascii_hexdigit()))
    };
    // A JWT starts with `{"` in base64.
    is_bootstrap_token || token.starts_with("eyJ") || parts.iter().any(is_random)
}

#[cfg(test)]
#[path = "redact_test.rs"]
mod tests;
