//! `machine.env`: the variables of the systemd units. Edits keep the operator's other lines.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use quorate_cli::error::{CliError, Result};
use quorate_cli::local::file::write_atomically;
use quorate_client::v1;

use super::SETTINGS_FILE;

/// The first line, which tells the file from one that a tool of the operator's has written.
pub const HEADER: &str =
    "# Settings of quorate-master.service and quorate-agent.service. Restart them after a change.";
/// The variable for `--encryption-key-command`, whose spaces `MASTER_OPTIONS` cannot carry.
pub const KEY_COMMAND: &str = "QUORATE_ENCRYPTION_KEY_COMMAND";
/// What both systemd and a shell read literally between double quotes only after a backslash.
const ESCAPED: [char; 4] = ['\\', '"', '$', '`'];

/// The lines of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings(Vec<String>);

impl Default for Settings {
    fn default() -> Self {
        Self(vec![HEADER.to_owned()])
    }
}

impl Settings {
    /// Reads the file in `config`; `None` if there is none.
    pub fn load(config: &Path) -> Result<Option<Self>> {
        Self::load_file(&config.join(SETTINGS_FILE))
    }

    /// The settings in the text of an environment file.
    pub fn parse(text: &str) -> Self {
        Self(text.replace("\\\n", "").lines().map(str::to_owned).collect())
    }

    /// Reads any environment file; `None` if there is none.
    pub(super) fn load_file(path: &Path) -> Result<Option<Self>> {
        match fs::read_to_string(path) {
            Ok(text) => Ok(Some(Self::parse(&text))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(CliError::local(format!("cannot read {}: {error}", path.display()))),
        }
    }

    /// Writes the file in `config`.
    pub fn save(&self, config: &Path) -> Result<()> {
        self.save_file(&config.join(SETTINGS_FILE), 0o644)
    }

    pub(super) fn save_file(&self, path: &Path, mode: u32) -> Result<()> {
        let text = self.0.join("\n") + "\n";
        write_atomically(path, text.as_bytes(), mode)
    }

    /// All assignments, in order.
    pub fn assignments(&self) -> impl Iterator<Item = (&str, String)> {
        self.0
            .iter()
            .filter_map(|line| assignment(line))
            .map(|(name, value)| (name, unquote(value)))
    }

    /// All variables. Of two with one name the last counts.
    #[must_use]
    pub fn variables(&self) -> BTreeMap<&str, String> {
        self.assignments().collect()
    }

    /// A variable's value; empty if it is not set.
    #[must_use]
    pub fn get(&self, name: &str) -> String {
        self.variables().remove(name).unwrap_or_default()
    }

    pub fn set(&mut self, name: &str, value: &str) {
        let escape = |text: String, special: char| text.replace(special, &format!("\\{special}"));
        let new = format!("{name}=\"{}\"", ESCAPED.into_iter().fold(value.to_owned(), escape));
        match self.0.iter().rposition(|line| assignment(line).is_some_and(|(n, _)| n == name)) {
            Some(index) => self.0[index] = new,
            None => self.0.push(new),
        }
    }

    /// Sets the lists of masters that the master and the agent start with.
    pub fn set_masters(&mut self, masters: &[v1::Member]) {
        // A member that an etcd client has added has neither until it starts.
        let known = || masters.iter().filter(|m| !m.name.is_empty() && !m.client_url.is_empty());
        let initial: Vec<_> =
            known().map(|m| format!("{}={},{}", m.name, m.client_url, m.peer_url)).collect();
        let urls: Vec<_> = known().map(|m| m.client_url.as_str()).collect();
        self.set("INITIAL", &initial.join(";"));
        self.set("MASTERS", &urls.join(","));
    }

    /// The values of a flag in a variable such as `MASTER_OPTIONS`.
    #[must_use]
    pub fn flag_values(&self, variable: &str, flag: &str) -> Vec<String> {
        let text = self.get(variable).replace(&format!("{flag}="), &format!("{flag} "));
        let words: Vec<_> = text.split_whitespace().collect();
        words.windows(2).filter(|pair| pair[0] == flag).map(|pair| pair[1].to_owned()).collect()
    }

    /// Replaces a flag in `AGENT_OPTIONS`, or removes it.
    pub fn set_agent_flag(&mut self, flag: &str, value: Option<String>) {
        let (present, prefix) = (self.get("AGENT_OPTIONS"), format!("{flag}="));
        let (mut words, mut rest) = (Vec::new(), present.split_whitespace());
        while let Some(word) = rest.next() {
            if word == flag {
                rest.next();
            } else if !word.starts_with(&prefix) {
                words.push(word.to_owned());
            }
        }
        words.extend(value.map(|value| format!("{prefix}{value}")));
        self.set("AGENT_OPTIONS", &words.join(" "));
    }

    /// Appends those of `options` to `MASTER_OPTIONS` that it lacks.
    pub fn add_master_options(&mut self, options: &[String]) {
        let present = self.get("MASTER_OPTIONS");
        let mut words: Vec<&str> = present.split_whitespace().collect();
        for option in options {
            if !words.contains(&option.as_str()) {
                words.push(option);
            }
        }
        self.set("MASTER_OPTIONS", &words.join(" "));
    }
}

fn assignment(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.split_once('=')?;
    let name = name.trim();
    (!name.starts_with(['#', ';'])).then(|| (name, value.trim()))
}

fn unquote(value: &str) -> String {
    let between = |quote: char| value.strip_prefix(quote).and_then(|v| v.strip_suffix(quote));
    let Some(quoted) = between('"') else { return between('\'').unwrap_or(value).to_owned() };
    let (mut text, mut rest) = (String::new(), quoted.chars().peekable());
    while let Some(next) = rest.next() {
        let escaped = rest.next_if(|after| next == '\\' && ESCAPED.contains(after));
        text.push(escaped.unwrap_or(next));
    }
    text
}
