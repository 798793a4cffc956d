//! Tries a command as a unit would run it, and finds the unit's settings that break it.

use std::collections::BTreeMap;
use std::process::{Command, Output};
use std::{fs, io};

use quorate_cli::error::{CliError, Result};
use quorate_encryption::Keys;

use super::systemd::{self, Unit, quoted};

/// The timeout is that of a master for its keys, and of an agent for credentials. The size limit
/// keeps an endless output from filling /run.
const TRIAL: &str = "Type=oneshot TimeoutStartSec=20 TimeoutStopSec=2 LimitFSIZE=16M";
const NO_OP: &str = "true";
const MAX_ERROR_CHARS: usize = 300;
/// Prefixes of the settings that give a command its user, its environment and its directories.
const GRANTS: &str = "User Group SupplementaryGroups Environment StateDirectory LogsDirectory \
                      CacheDirectory RuntimeDirectory ReadWritePaths Bind DeviceAllow UMask \
                      Ambient LoadCredential SetCredential";
/// Prefixes of the settings that take something away.
const RESTRICTIONS: &str = "CapabilityBoundingSet IPAddress InaccessiblePaths LockPersonality \
                            MemoryDeny NoNewPrivileges Private Protect ReadOnlyPaths Restrict \
                            SystemCall";

/// How a command fares under a unit.
#[derive(Debug, PartialEq, Eq)]
pub enum Trial {
    Works,
    /// It fails without the unit's restrictions too, with this error.
    Fails(String),
    /// It works only without these settings.
    Blocked {
        settings: Vec<String>,
        error: String,
    },
    /// No command at all starts with the unit's settings.
    BrokenUnit,
    /// `systemd-run` does not work here, or does not know all settings.
    Unavailable(String),
}

/// The assignments of a unit that affect the commands it starts.
#[derive(Default)]
struct Sandbox {
    grants: Vec<String>,
    /// By name. That order puts `PrivateTmp` before `ProtectSystem`, which would be blamed for it.
    restrictions: BTreeMap<String, Vec<String>>,
}

impl Sandbox {
    fn parse(unit: &str) -> Self {
        let mut sandbox = Self::default();
        for line in unit.replace("\\\n", " ").lines() {
            let Some((name, value)) = line.split_once('=') else { continue };
            let (name, value) = (name.trim(), value.trim());
            let is_in = |list: &str| list.split(' ').any(|prefix| name.starts_with(prefix));
            // `init` has not written the file yet.
            let optional =
                if name == "EnvironmentFile" && value.starts_with('/') { "-" } else { "" };
            let assignment = format!("{name}={optional}{value}");
            if is_in(GRANTS) {
                sandbox.grants.push(assignment);
            } else if is_in(RESTRICTIONS) {
                sandbox.restrictions.entry(name.to_owned()).or_default().push(assignment);
            }
        }
        sandbox
    }

    /// `run` runs a script with the given assignments.
    fn judge(&self, script: &str, run: impl Fn(&[String], &str) -> Result<(), String>) -> Trial {
        let all = self.grants.iter().chain(self.restrictions.values().flatten());
        let all = Vec::from_iter(all.cloned());
        let Err(error) = run(&all, script) else { return Trial::Works };
        if let Err(why) = run(&all, NO_OP) {
            let can_try = !why.contains("Unknown assignment") && run(&[], NO_OP).is_ok();
            return if can_try { Trial::BrokenUnit } else { Trial::Unavailable(why) };
        }
        let (mut harmless, mut settings) = (self.grants.clone(), Vec::new());
        if let Err(error) = run(&harmless, script) {
            return Trial::Fails(error);
        }
        for (name, assignments) in &self.restrictions {
            let more = [harmless.as_slice(), assignments].concat();
            match run(&more, script) {
                Ok(()) => harmless = more,
                Err(_) => settings.push(name.clone()),
            }
        }
        if settings.is_empty() { Trial::Works } else { Trial::Blocked { settings, error } }
    }
}

/// Runs a shell script under the unit and its drop-ins, and discards its output. Blocking.
#[must_use]
pub fn try_under(unit: Unit, script: &str) -> Trial {
    Sandbox::parse(&unit.effective_text()).judge(script, |with, script| run(with, script).map(drop))
}

/// Returns the script's output, or the last line of its errors.
fn run(assignments: &[String], script: &str) -> Result<String, String> {
    let Output { status, stdout, stderr } =
        run_as_unit(assignments, script).map_err(|error| format!("systemd-run: {error}"))?;
    if status.success() {
        return Ok(String::from_utf8_lossy(&stdout).into_owned());
    }
    Err(match String::from_utf8_lossy(&stderr).lines().rfind(|line| !line.trim().is_empty()) {
        Some(line) => line.trim().chars().take(MAX_ERROR_CHARS).collect(),
        None => "it printed no error, or timed out".to_owned(),
    })
}

/// Uses private files in memory, because `--pipe` needs D-Bus, and systemd would expand variables in
/// an argument.
fn run_as_unit(assignments: &[String], script: &str) -> io::Result<Output> {
    let file = || tempfile::NamedTempFile::new_in("/run");
    let (input, stdout, stderr) = (file()?, file()?, file()?);
    fs::write(&input, format!("exec /bin/sh -c {} </dev/null\n", quoted(script)))?;
    let streams = [("Input", &input), ("Output", &stdout), ("Error", &stderr)]
        .map(|(stream, file)| format!("Standard{stream}=file:{}", file.path().display()));
    let all = TRIAL.split(' ').chain(streams.iter().chain(assignments).map(String::as_str));
    let mut command = Command::new("systemd-run");
    command.args(["--quiet", "--collect"]).args(all.map(|one| format!("--property={one}")));
    let own = command.arg("/bin/sh").output()?;
    let stderr = [own.stderr, fs::read(&stderr)?].join(&b'\n');
    Ok(Output { status: own.status, stdout: fs::read(&stdout)?, stderr })
}

impl Trial {
    /// What is wrong with `what`, and the remedy.
    #[must_use]
    pub fn problem(&self, unit: Unit, what: &str) -> Option<(String, String)> {
        let (name, user) = (unit.name(), unit.user());
        let override_file = format!("/etc/systemd/system/{name}.service.d/override.conf");
        match self {
            Self::Works | Self::Unavailable(_) => None,
            Self::BrokenUnit => Some((
                format!("cannot try {what}, because {name} cannot start any program"),
                format!(
                    "correct its drop-ins, which `systemctl cat {name}` shows; each path in \
                     ReadWritePaths= must exist"
                ),
            )),
            Self::Fails(error) => Some((
                format!("{what} fails for the user {user} in the environment of {name}: {error}"),
                format!(
                    "correct it, or give that user access to its files; Environment= in \
                     {override_file} sets variables such as PATH"
                ),
            )),
            Self::Blocked { settings, error } => {
                let resets = Vec::from_iter(settings.iter().map(|setting| reset(setting)));
                Some((
                    format!("{what} fails under {} of {name}: {error}", settings.join(", ")),
                    format!(
                        "put {} under [Service] in {override_file}, and run `systemctl \
                         daemon-reload`",
                        resets.join(", ")
                    ),
                ))
            }
        }
    }
}

/// The assignment that lifts a restriction.
fn reset(setting: &str) -> String {
    match setting {
        "CapabilityBoundingSet" => format!("{setting}=~"),
        "ProtectProc" => format!("{setting}=default"),
        "ProtectSystem" => "ReadWritePaths= with the directory that it writes to".to_owned(),
        "RestrictAddressFamilies" | "InaccessiblePaths" | "ReadOnlyPaths" => format!("{setting}="),
        _ if setting.starts_with("SystemCall") || setting.starts_with("IP") => {
            format!("{setting}=")
        }
        _ => format!("{setting}=no"),
    }
}

/// Tries `--encryption-key-command` under the master's unit. It must print the key with the ID
/// `active`, unless that is empty.
#[must_use]
pub fn try_key_command(command: &str, active: &str) -> Trial {
    Sandbox::parse(&Unit::Master.effective_text()).judge(command, |with, script| {
        let text = run(with, script)?;
        if script == NO_OP { Ok(()) } else { check_keys(&text, active) }
    })
}

fn check_keys(text: &str, active: &str) -> Result<(), String> {
    let ids = Keys::from_text(text).map(|keys| keys.ids()).unwrap_or_default();
    if ids.is_empty() {
        return Err("it does not print keys: one per line, 32 bytes in base64".to_owned());
    }
    if active.is_empty() || ids.iter().any(|id| id == active) {
        return Ok(());
    }
    Err(format!("it does not print the key {active}, which the other masters use"))
}

/// Checks that a master will get its keys. Creates the master's user.
///
/// # Errors
/// Names the unit's setting, or the command's own error.
pub fn check_key_command(command: &str, active: &str) -> Result<()> {
    systemd::master_user()?;
    let trial = try_key_command(command, active);
    if let Trial::Unavailable(why) = &trial {
        eprintln!("warning: cannot try --encryption-key-command under the master's unit: {why}");
    }
    match trial.problem(Unit::Master, "--encryption-key-command") {
        Some((message, remedy)) => {
            Err(CliError::local(format!("{message}\n  {remedy}; then repeat this command")))
        }
        None => Ok(()),
    }
}

#[cfg(test)]
#[path = "sandbox_test.rs"]
mod tests;
