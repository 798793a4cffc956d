//! systemd integration: installs the binary and the master and agent units, renders their
//! environment file, and starts them.

use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use nix::unistd::{User, geteuid};

use crate::error::{CliError, Result};
use crate::local::file::write_atomically;

/// Where the units expect this very binary.
const BINARY: &str = "/usr/local/bin/quorate";
const UNIT_DIR: &str = "/etc/systemd/system";
/// Where the Debian package has its binary and its units.
const PACKAGED_BINARY: &str = "/usr/bin/quorate";
const PACKAGED_UNIT_DIR: &str = "/lib/systemd/system";
/// How long the agent may take to start, and how often systemd is polled.
const AGENT_START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Exists when the machine was booted with systemd.
const SYSTEMD_RUNTIME_DIR: &str = "/run/systemd/system";
/// Whose process a master is.
const MASTER_USER: &str = "quorate";
/// What a master reads, and nobody else does.
const MASTER_KEYS: [&str; 2] = ["master.key", "ca.key"];

/// What runs on a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// `quorate master`
    Master,
    /// `quorate agent`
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

    fn file(self, directory: &str) -> PathBuf {
        Path::new(directory).join(format!("{}.service", self.name()))
    }

    fn text(self) -> &'static str {
        match self {
            Self::Master => include_str!("../../../../deploy/quorate-master.service"),
            Self::Agent => include_str!("../../../../deploy/quorate-agent.service"),
        }
    }

    /// The command that systemd would run with these settings, for a shell: with this binary, and with
    /// other `folders` in the place of the usual ones.
    ///
    /// # Errors
    /// When it is unknown where this binary is.
    pub fn command(self, settings: &[(&str, String)], folders: &[(&str, &Path)]) -> Result<String> {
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
            if let Some((_, value)) = settings.iter().find(|(name, _)| word == format!("${name}")) {
                words.extend(value.split_whitespace().map(quoted));
                continue;
            }
            for (name, value) in settings {
                word = word.replace(&format!("${{{name}}}"), value);
            }
            words.push(quoted(&word));
        }
        Ok(words.join(" "))
    }
}

/// As a shell takes it for one word.
fn quoted(word: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_=/.,:@%+".contains(&byte);
    if word.bytes().all(plain) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

/// The file that the units read.
pub fn environment(settings: &[(&str, String)]) -> String {
    let mut text =
        "# Settings of quorate-master.service and quorate-agent.service. Restart them after a \
                    change.\n"
            .to_owned();
    for (name, value) in settings {
        // Writing to a String cannot fail.
        let _ = writeln!(text, "{name}=\"{value}\"");
    }
    text
}

/// Can systemd start something here?
///
/// # Errors
/// What is missing.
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
///
/// # Errors
/// When that is refused, or the agent does not start.
pub fn start(units: &[Unit], pki: &Path) -> Result<()> {
    let packaged = std::env::current_exe()? == Path::new(PACKAGED_BINARY)
        && units.iter().all(|unit| unit.file(PACKAGED_UNIT_DIR).exists());
    if !packaged {
        install_binary()?;
    }
    for unit in units {
        let path = unit.file(UNIT_DIR);
        if !packaged {
            write_atomically(&path, unit.text().as_bytes(), 0o644)?;
        } else if path.exists() {
            eprintln!("warning: {} overrides the package's unit", path.display());
        }
    }
    if units.contains(&Unit::Master) {
        chown_master_keys(pki)?;
    }
    run(&["systemctl", "daemon-reload"])?;
    for unit in units {
        // The start of a master has no time limit; the caller waits for it with one.
        run(&["systemctl", "enable", "--now", "--no-block", unit.name()])?;
    }
    if units.contains(&Unit::Agent) {
        wait_for_agent()?;
    }
    Ok(())
}

fn wait_for_agent() -> Result<()> {
    let name = Unit::Agent.name();
    let deadline = Instant::now() + AGENT_START_TIMEOUT;
    while run(&["systemctl", "is-active", "--quiet", name]).is_err() {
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
    fs::rename(&new, there).map_err(failed)
}

/// The master's user reads its keys, and nobody but root does beside it.
fn chown_master_keys(pki: &Path) -> Result<()> {
    let find = || User::from_name(MASTER_USER).map_err(|e| CliError::local(e.to_string()));
    if find()?.is_none() {
        let shell = "/usr/sbin/nologin";
        run(&["useradd", "--system", "--home-dir", "/nonexistent", "--shell", shell, MASTER_USER])?;
    }
    let missing = || CliError::local(format!("user {MASTER_USER} does not exist"));
    let user = find()?.ok_or_else(missing)?;
    // Whatever root's umask is, that user must get to them and read the certificates.
    let public = [("..", 0o755), (".", 0o755), ("ca.crt", 0o644), ("master.crt", 0o644)];
    for (name, mode) in public {
        fs::set_permissions(pki.join(name), fs::Permissions::from_mode(mode))?;
    }
    for key in MASTER_KEYS.map(|key| pki.join(key)) {
        chown(&key, Some(user.uid.as_raw()), Some(user.gid.as_raw())).map_err(|error| {
            CliError::local(format!("cannot chown {} to {MASTER_USER}: {error}", key.display()))
        })?;
    }
    Ok(())
}

fn run(command: &[&str]) -> Result<()> {
    let line = command.join(" ");
    let failed = |why: &dyn std::fmt::Display| CliError::local(format!("`{line}` failed: {why}"));
    let (program, args) = command.split_first().unwrap_or((&"", &[]));
    let output = Command::new(program).args(args).output().map_err(|error| failed(&error))?;
    if output.status.success() {
        return Ok(());
    }
    Err(failed(&String::from_utf8_lossy(&output.stderr).trim()))
}
