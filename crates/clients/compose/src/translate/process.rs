//! The container's process: command, hooks and termination.

use std::time::Duration;

use serde_json::{Value, json};

use super::context::seconds;
use super::service::Builder;
use crate::model::Hook;

/// Docker's default; Kubernetes' is 30 s.
pub(super) const DEFAULT_GRACE: Duration = Duration::from_secs(10);

/// Linux's signals, from number 1.
const SIGNALS: [&str; 31] = [
    "HUP", "INT", "QUIT", "ILL", "TRAP", "ABRT", "BUS", "FPE", "KILL", "USR1", "SEGV", "USR2",
    "PIPE", "ALRM", "TERM", "STKFLT", "CHLD", "CONT", "STOP", "TSTP", "TTIN", "TTOU", "URG",
    "XCPU", "XFSZ", "VTALRM", "PROF", "WINCH", "IO", "PWR", "SYS",
];

/// Protects a text from Kubernetes' expansion, which replaces `$(NAME)` and `$$`.
pub(super) fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    let mut characters = text.chars().peekable();
    while let Some(c) = characters.next() {
        escaped.push(c);
        if c == '$' && matches!(characters.peek(), Some('$' | '(')) {
            escaped.push('$');
        }
    }
    escaped
}

/// A command or its arguments, protected from Kubernetes' expansion.
pub(super) fn words(words: &[String]) -> Value {
    words.iter().map(|word| escape(word)).collect()
}

/// `SIGTERM` for `term`, `SIGTERM` or `15`.
fn signal_name(signal: &str) -> Option<String> {
    let upper = signal.to_ascii_uppercase();
    let name = match upper.parse::<usize>() {
        Ok(number) => SIGNALS.get(number.checked_sub(1)?)?,
        Err(_) => upper.strip_prefix("SIG").unwrap_or(&upper),
    };
    let offset = name.strip_prefix("RTMIN+").or(name.strip_prefix("RTMAX-"));
    let real_time =
        offset.and_then(|n| n.parse::<u8>().ok()).is_some_and(|n| (1..=15).contains(&n));
    let known = real_time || ["RTMIN", "RTMAX"].contains(&name) || SIGNALS.contains(&name);
    known.then(|| format!("SIG{name}"))
}

impl Builder<'_, '_> {
    pub fn command(&mut self, entrypoint: Option<&[String]>, command: Option<&[String]>) {
        let (program, arguments) = match (entrypoint, command) {
            (Some(_), None | Some([])) if is_cleared(entrypoint) => {
                let message = "an empty entrypoint leaves nothing to run";
                return self.refuse(self.at("entrypoint"), message, "set command as well");
            }
            // Kubernetes cannot clear an entrypoint, only replace it.
            (Some(_), Some(command)) if is_cleared(entrypoint) => (command, &[][..]),
            (None, Some([])) => {
                let message = "an empty command does not clear the image's CMD";
                return self.warn(self.at("command"), message, "set entrypoint, which does");
            }
            _ => (entrypoint.unwrap_or_default(), command.unwrap_or_default()),
        };
        for (field, list) in [("command", program), ("args", arguments)] {
            if !list.is_empty() {
                self.container[field] = words(list);
            }
        }
    }

    pub fn session(&mut self, working_dir: Option<&str>, stdin: bool, tty: bool) {
        if let Some(directory) = working_dir.filter(|directory| !directory.is_empty()) {
            self.container["workingDir"] = json!(directory);
        }
        for (field, wanted) in [("stdin", stdin), ("tty", tty)] {
            if wanted {
                self.container[field] = json!(true);
            }
        }
    }

    pub fn lifecycle(
        &mut self,
        post_start: &[Hook],
        pre_stop: &[Hook],
        signal: Option<&str>,
        grace: Option<Duration>,
    ) {
        for (field, hooks) in [("postStart", post_start), ("preStop", pre_stop)] {
            if let Some(command) = self.hook_command(hooks) {
                self.container["lifecycle"][field] = json!({"exec": {"command": command}});
            }
        }
        self.pod["terminationGracePeriodSeconds"] = json!(seconds(grace.unwrap_or(DEFAULT_GRACE)));
        let Some(signal) = signal else { return };
        let Some(name) = signal_name(signal) else {
            let message = format!("\"{signal}\" is not a signal");
            return self.refuse(self.at("stop_signal"), message, "use a name such as SIGTERM");
        };
        self.container["lifecycle"]["stopSignal"] = json!(name);
        // Kubernetes requires it with a stop signal.
        self.pod["os"] = json!({"name": "linux"});
    }

    /// A container has one hook of each kind, so a shell runs several. Hooks are not expanded.
    fn hook_command(&mut self, hooks: &[Hook]) -> Option<Vec<String>> {
        match hooks {
            [] => None,
            [hook] => Some(hook.value.clone()),
            [_, second, ..] => {
                let message = "several hooks run through the image's /bin/sh";
                self.warn(&second.location, message, "use one hook if the image has no shell");
                let quote = |word: &String| format!("'{}'", word.replace('\'', r"'\''"));
                let line = |hook: &Hook| hook.value.iter().map(quote).collect::<Vec<_>>().join(" ");
                let script = hooks.iter().map(line).collect::<Vec<_>>().join(" && ");
                Some(vec!["/bin/sh".to_owned(), "-c".to_owned(), script])
            }
        }
    }
}

/// Docker takes both `[]` and `[""]` for "no entrypoint".
fn is_cleared(entrypoint: Option<&[String]>) -> bool {
    entrypoint.is_some_and(|words| words.is_empty() || words == [""])
}

#[cfg(test)]
#[path = "process_test.rs"]
mod tests;
