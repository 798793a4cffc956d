//! systemd integration: installs the binary and the master and agent units, and starts, stops and
//! removes them.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use nix::unistd::{User, geteuid};
use quorate_cli::error::{CliError, Result};
use quorate_cli::local::file::write_atomically;

use super::settings::{KEY_COMMAND, Settings};
use crate::files;

/// Where the units expect this very binary.
const BINARY: &str = "/usr/local/bin/quorate";
const UNIT_DIR: &str = "/etc/systemd/system";
/// Where the Debian package has its binary and its units.
const PACKAGED_BINARY: &str = "/usr/bin/quorate";
const PACKAGED_UNIT_DIR: &str = "/lib/systemd/system";
/// How long the agent may take to start, and how often systemd is polled.
const AGENT_START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// After this many restarts, a unit that is starting counts as failed.
const MAX_RESTARTS: u32 = 2;
/// How many journal lines an error quotes.
const MAX_JOURNAL_LINES: usize = 3;
/// Exists when the machine was booted with systemd.
const SYSTEMD_RUNTIME_DIR: &str = "/run/systemd/system";
/// Whose process a master is.
const MASTER_USER: &str = "quorate";
/// For the files of a key command. The master's unit creates it.
const MASTER_HOME: &str = "/var/lib/quorate/home";
/// Keeps needrestart from restarting the units. The package has its own copy.
const NEEDRESTART_FILE: &str = "/etc/needrestart/conf.d/quorate-local.conf";
const NEEDRESTART_TEXT: &str = include_str!("../../../../../deploy/needrestart.conf");

/// Accompanies the agent, whose unit enables, starts and disables it.
pub const SHUTDOWN_UNIT: &str = "quorate-shutdown.service";
const SHUTDOWN_UNIT_TEXT: &str = include_str!("../../../../../deploy/quorate-shutdown.service");

/// What runs on a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    Master,
    Agent,
}

impl Unit {
    /// Its name in systemd.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Master => "quorate-master",
            Self::Agent => "quorate-agent",
        }
    }

    /// Its subcommand, which also names its data directory.
    #[must_use]
    pub fn daemon(self) -> &'static str {
        match self {
            Self::Master => "master",
            Self::Agent => "agent",
        }
    }

    /// Whether systemd runs and has its unit file.
    #[must_use]
    pub fn is_installed(self) -> bool {
        Path::new(SYSTEMD_RUNTIME_DIR).exists()
            && [UNIT_DIR, PACKAGED_UNIT_DIR].iter().any(|dir| self.file(dir).exists())
    }

    fn file(self, directory: &str) -> PathBuf {
        Path::new(directory).join(format!("{}.service", self.name()))
    }

    /// Whose process it is.
    #[must_use]
    pub fn user(self) -> &'static str {
        if self == Self::Master { MASTER_USER } else { "root" }
    }

    /// Its installed file, or else the one that would be installed, followed by its drop-ins.
    pub(super) fn effective_text(self) -> String {
        output(&["systemctl", "cat", self.name()]).unwrap_or_else(|_| {
            let drop_ins = fs::read_dir(format!("{UNIT_DIR}/{}.service.d", self.name()));
            let mut paths =
                Vec::from_iter(drop_ins.into_iter().flatten().flatten().map(|it| it.path()));
            paths.retain(|path| path.extension().is_some_and(|extension| extension == "conf"));
            paths.sort();
            let texts = paths.iter().filter_map(|path| fs::read_to_string(path).ok());
            texts.fold(self.text().to_owned(), |all, text| all + "\n" + &text)
        })
    }

    pub(super) fn text(self) -> &'static str {
        match self {
            Self::Master => include_str!("../../../../../deploy/quorate-master.service"),
            Self::Agent => include_str!("../../../../../deploy/quorate-agent.service"),
        }
    }

    /// The command that systemd would run with these settings, for a shell: with this binary, and with
    /// other `folders` in the place of the usual ones.
    pub fn command(self, settings: &Settings, folders: &[(&str, &Path)]) -> Result<String> {
        let variables = settings.variables();
        let own = std::env::current_exe()?;
        let text = self.text().replace("\\\n", " ");
        let start = text.lines().find_map(|line| line.strip_prefix("ExecStart="));
        let mut words = Vec::new();
        for word in start.unwrap_or_default().split_whitespace() {
            let mut word = word.replace(BINARY, &own.display().to_string());
            for (usual, other) in folders {
                word = word.replace(usual, &other.display().to_string());
            }
            // A variable without braces is as many words as it has.
            if let Some(name) = word.strip_prefix('$').filter(|name| !name.starts_with('{')) {
                words.extend(settings.get(name).split_whitespace().map(quoted));
                continue;
            }
            for (name, value) in &variables {
                word = word.replace(&format!("${{{name}}}"), value);
            }
            words.push(quoted(&word));
        }
        // A master that systemd starts finds it in its environment.
        let key_command = settings.get(KEY_COMMAND);
        if self == Self::Master && !key_command.is_empty() {
            words.extend(["--encryption-key-command".to_owned(), quoted(&key_command)]);
        }
        Ok(words.join(" "))
    }
}

/// As a shell takes it for one word.
#[must_use]
pub fn quoted(word: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_=/.,:@%+".contains(&byte);
    if word.bytes().all(plain) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

/// Can systemd start something here?
pub fn check() -> Result<()> {
    if !Path::new(SYSTEMD_RUNTIME_DIR).exists() {
        let text = "systemd is not running; pass --no-start to print the commands instead";
        return Err(CliError::local(text));
    }
    if !geteuid().is_root() {
        return Err(CliError::local("run this as root: it installs systemd units"));
    }
    Ok(())
}

/// Starts the units, now and at every boot. Installs them and this binary first, unless both are the
/// Debian package's, which must stay upgradable by dpkg.
pub fn start(units: &[Unit], pki: &Path) -> Result<()> {
    let packaged = std::env::current_exe()? == Path::new(PACKAGED_BINARY)
        && units.iter().all(|unit| unit.file(PACKAGED_UNIT_DIR).exists());
    if !packaged {
        install_binary()?;
        let path = Path::new(NEEDRESTART_FILE);
        files::create_dir(path.parent().unwrap_or(path))?;
        write_atomically(path, NEEDRESTART_TEXT.as_bytes(), 0o644)?;
    }
    for unit in units {
        let path = unit.file(UNIT_DIR);
        if !packaged {
            write_atomically(&path, unit.text().as_bytes(), 0o644)?;
        } else if path.exists() {
            eprintln!("warning: {} overrides the package's unit", path.display());
        }
    }
    if !packaged && units.contains(&Unit::Agent) {
        let path = Path::new(UNIT_DIR).join(SHUTDOWN_UNIT);
        write_atomically(&path, SHUTDOWN_UNIT_TEXT.as_bytes(), 0o644)?;
    }
    if units.contains(&Unit::Master) {
        share_pki(pki)?;
    }
    run(&["systemctl", "daemon-reload"])?;
    for unit in units {
        // The start of a master has no time limit; the caller waits for it with one.
        run(&["systemctl", "enable", "--now", "--no-block", unit.name()])?;
    }
    // Neither systemctl nor chown syncs, nor tar, which may just have unpacked the binary.
    let binary = if packaged { PACKAGED_BINARY } else { BINARY };
    run(&["sync", "-f", binary, UNIT_DIR, &pki.display().to_string()])
}

/// Detects a unit that keeps failing while a command waits for it to start.
pub struct RestartWatch {
    unit: Unit,
    /// The lowest count seen: it may include earlier failures, and a manual start resets it.
    baseline: u32,
}

impl RestartWatch {
    /// Restarts count from the first [`check`](Self::check).
    #[must_use]
    pub fn new(unit: Unit) -> Self {
        Self { unit, baseline: u32::MAX }
    }

    /// Asks systemd how often it has restarted the unit.
    ///
    /// # Errors
    /// When the unit keeps failing; the message quotes its journal.
    pub fn check(&mut self) -> Result<()> {
        let name = self.unit.name();
        let count = output(&["systemctl", "show", "--property=NRestarts", "--value", name]);
        let count = count.ok().and_then(|text| text.trim().parse::<u32>().ok());
        if !count.is_some_and(|count| self.has_failed(count)) {
            return Ok(());
        }
        let journal = ["journalctl", "-u", name, "--since=-1min", "--lines=100", "--output=cat"];
        let journal = output(&journal).unwrap_or_else(|error| error.message());
        Err(CliError::local(format!(
            "{name} fails to start:\n  {}\nsystemd keeps restarting it; see `journalctl -u {name}`",
            last_errors(&journal).join("\n  ")
        )))
    }

    fn has_failed(&mut self, restarts: u32) -> bool {
        self.baseline = self.baseline.min(restarts);
        restarts - self.baseline >= MAX_RESTARTS
    }
}

/// The last error lines of a journal, or its last lines if it has none.
fn last_errors(journal: &str) -> Vec<&str> {
    let is_error = |line: &&str| line.to_ascii_lowercase().contains("error");
    let mut lines: Vec<&str> = journal.lines().filter(is_error).collect();
    if lines.is_empty() {
        lines = journal.lines().collect();
    }
    lines.dedup();
    lines.split_off(lines.len().saturating_sub(MAX_JOURNAL_LINES))
}

/// Waits until the agent's unit is active.
///
/// # Errors
/// When it keeps failing, or takes too long.
pub fn wait_for_agent() -> Result<()> {
    let (name, mut restarts) = (Unit::Agent.name(), RestartWatch::new(Unit::Agent));
    let deadline = Instant::now() + AGENT_START_TIMEOUT;
    while run(&["systemctl", "is-active", "--quiet", name]).is_err() {
        restarts.check()?;
        if Instant::now() >= deadline {
            return Err(CliError::local(format!(
                "{name} has not started after {AGENT_START_TIMEOUT:?}; see `journalctl -u {name}`"
            )));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Copies this binary to where the units expect it, unless it is there.
fn install_binary() -> Result<()> {
    let own = std::env::current_exe()?;
    let there = Path::new(BINARY);
    if fs::canonicalize(there).is_ok_and(|there| there == own) {
        return Ok(());
    }
    let failed = |error| CliError::local(format!("cannot write {BINARY}: {error}"));
    // One that runs cannot be written to, but replaced.
    let new = there.with_extension("new");
    fs::copy(&own, &new).map_err(failed)?;
    fs::set_permissions(&new, fs::Permissions::from_mode(0o755)).map_err(failed)?;
    fs::File::open(&new).and_then(|file| file.sync_all()).map_err(failed)?;
    fs::rename(&new, there).map_err(failed)
}

/// Stops a unit, if it is installed, and waits for that.
pub fn stop(unit: Unit) -> Result<()> {
    if unit.is_installed() { run(&["systemctl", "stop", unit.name()]) } else { Ok(()) }
}

/// Disables both units, which must be stopped, and removes the unit files that [`start`] wrote.
pub fn uninstall() -> Result<()> {
    // A machine that was set up by release 0.2 may lack it.
    let _ = run(&["systemctl", "stop", SHUTDOWN_UNIT]);
    for unit in [Unit::Agent, Unit::Master].into_iter().filter(|unit| unit.is_installed()) {
        run(&["systemctl", "disable", unit.name()])?;
        files::remove_file(&unit.file(UNIT_DIR))?;
    }
    files::remove_file(&Path::new(UNIT_DIR).join(SHUTDOWN_UNIT))?;
    files::remove_file(Path::new(NEEDRESTART_FILE))?;
    run(&["systemctl", "daemon-reload"])
}

/// The master renews the certificates in `pki` and adds encryption keys, so all of it is its own.
fn share_pki(pki: &Path) -> Result<()> {
    // Whatever root's umask is, that user must get to them.
    for name in ["..", "."] {
        fs::set_permissions(pki.join(name), fs::Permissions::from_mode(0o755))?;
    }
    give_to_master(pki)
}

/// The master's user, which it creates if necessary.
pub(super) fn master_user() -> Result<User> {
    let find = || User::from_name(MASTER_USER).map_err(|e| CliError::local(e.to_string()));
    if find()?.is_none() {
        let shell = "/usr/sbin/nologin";
        run(&["useradd", "--system", "--home-dir", MASTER_HOME, "--shell", shell, MASTER_USER])?;
    }
    find()?.ok_or_else(|| CliError::local(format!("user {MASTER_USER} does not exist")))
}

/// Makes the master's user the owner of a directory tree.
pub fn give_to_master(dir: &Path) -> Result<()> {
    let user = master_user()?;
    // The directory itself may be a link to another disk; links inside it are not followed.
    let dir = fs::canonicalize(dir)?.display().to_string();
    run(&["chown", "-R", &format!("{}:{}", user.uid, user.gid), &dir])
}

fn run(command: &[&str]) -> Result<()> {
    output(command).map(drop)
}

/// Runs a command, and returns its standard output.
fn output(command: &[&str]) -> Result<String> {
    let line = command.join(" ");
    let failed = |why: &dyn std::fmt::Display| CliError::local(format!("`{line}` failed: {why}"));
    let (program, args) = command.split_first().unwrap_or((&"", &[]));
    let output = Command::new(program).args(args).output().map_err(|error| failed(&error))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    Err(failed(&String::from_utf8_lossy(&output.stderr).trim()))
}

#[cfg(test)]
#[path = "systemd_test.rs"]
mod tests;
