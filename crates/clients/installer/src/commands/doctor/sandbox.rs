//! Tries the operator's own programs and directories under the units that will use them.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use serde_json::Value;

use super::finding::{Finding, Level};
use crate::machine::sandbox::{Trial, try_key_command, try_under};
use crate::machine::systemd::{self, quoted};
use crate::machine::{Installed, KEY_COMMAND, Settings, Unit};

const CHECK: &str = "sandbox";

/// The checks of an installed machine whose units systemd runs. `key` is the ID of the cluster's
/// encryption key, or empty.
pub fn check(installed: &Installed, key: &str) -> Vec<Finding> {
    let (settings, mut findings) = (&installed.settings, Vec::new());
    let runs = |unit: Unit| {
        installed.machine.config == Path::new(crate::machine::CONFIG_DIR)
            && installed.has(unit)
            && unit.is_installed()
            && systemd::check().is_ok()
    };
    if runs(Unit::Master) {
        let command = settings.get(KEY_COMMAND);
        if !command.is_empty() {
            let trial = try_key_command(&command, key);
            findings.push(finding(Unit::Master, "the key command", &trial, Level::Failure));
        }
        let values = |flag| settings.flag_values("MASTER_OPTIONS", flag);
        let logs = values("--audit-log-path").into_iter();
        let logs = logs.filter_map(|file| Some(file.rsplit_once('/')?.0.to_owned()));
        findings.extend(values("--backup-dir").into_iter().chain(logs).map(|dir| directory(&dir)));
    }
    if runs(Unit::Agent) {
        findings.extend(credential_helpers(settings));
    }
    findings
}

/// Writes a file into one of the master's directories.
fn directory(dir: &str) -> Finding {
    let (what, word) = (format!("writing to {dir}"), quoted(dir));
    if ["/tmp", "/var/tmp"].iter().any(|private| Path::new(dir).starts_with(private)) {
        let message = format!("{dir} is private to the master's unit, and deleted when it stops");
        return Finding::failure(CHECK, message, "choose a directory outside /tmp and /var/tmp");
    }
    let script = format!("mkdir -p {word} && file=$(mktemp -p {word}) && rm \"$file\"");
    let mut finding =
        finding(Unit::Master, &what, &try_under(Unit::Master, &script), Level::Failure);
    if finding.level == Level::Failure {
        finding.remedy = format!(
            "run `install -d -o quorate {word}`, and add ReadWritePaths={dir} under [Service] with \
             `systemctl edit quorate-master`; it must not be in a home directory"
        );
    }
    finding
}

/// Starts each credential helper that the agent's Docker configuration names.
pub fn credential_helpers(settings: &Settings) -> Vec<Finding> {
    let dir = Some(settings.get("DOCKER_CONFIG")).filter(|dir| !dir.is_empty());
    let file = Path::new(dir.as_deref().unwrap_or("/root/.docker")).join("config.json");
    let config = fs::read(file).ok().filter(|_| systemd::check().is_ok()).unwrap_or_default();
    let try_helper = |name: &str| {
        let program = format!("docker-credential-{name}");
        // `list` is optional in the helpers' protocol, so only a missing program is its own failure.
        let trial = match try_under(Unit::Agent, &format!("{} list", quoted(&program))) {
            Trial::Fails(_) => {
                let find = format!("command -v {} || ! echo not in $PATH >&2", quoted(&program));
                try_under(Unit::Agent, &find)
            }
            trial => trial,
        };
        finding(Unit::Agent, &program, &trial, Level::Warning)
    };
    helpers(&serde_json::from_slice(&config).unwrap_or_default())
        .into_iter()
        .map(try_helper)
        .collect()
}

fn helpers(config: &Value) -> BTreeSet<&str> {
    let own = config["credHelpers"].as_object().into_iter().flat_map(|all| all.values());
    own.chain([&config["credsStore"]])
        .filter_map(Value::as_str)
        .filter(|it| !it.is_empty())
        .collect()
}

fn finding(unit: Unit, what: &str, trial: &Trial, level: Level) -> Finding {
    match (trial.problem(unit, what), trial) {
        (Some((message, remedy)), _) => Finding::new(CHECK, level, message, remedy),
        (None, Trial::Unavailable(why)) => {
            Finding::skipped(CHECK, format!("cannot try {what} under {}: {why}", unit.name()))
        }
        (None, _) => Finding::ok(CHECK, format!("{what} works under {}", unit.name())),
    }
}
