//! Makes the commands that `compose` suggests act on the project that it was run for.
//!
//! Messages come from the translator, the engine and the leader, which do not know the command line.
//! So the flags are added where standard error is written, and no message can forget them.

use std::collections::BTreeSet;
use std::sync::{Mutex, OnceLock};

static SELECTION: OnceLock<Selection> = OnceLock::new();
static WARNED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// How the command line has selected its project, quoted for a shell.
#[derive(Debug)]
pub struct Selection {
    /// What stands for `quorate compose`.
    pub compose: String,
    /// `--cluster` or `--context`, with its value.
    pub cluster: Option<String>,
}

impl Selection {
    /// Applies it to all further messages of this process.
    pub fn install(self) {
        SELECTION.get_or_init(|| self);
    }

    /// Completes the commands in backticks. One that starts with flags names a project itself.
    fn complete(&self, text: &str) -> String {
        let complete = |part: &str| {
            let command = match part.strip_prefix("quorate compose ") {
                Some(rest) if !rest.starts_with('-') => format!("{} {rest}", self.compose),
                _ => part.to_owned(),
            };
            let needs_cluster = part
                .strip_prefix("quorate ")
                .is_some_and(|rest| !matches!(rest.split(' ').next(), Some("context" | "setup")));
            match self.cluster.as_ref().filter(|_| needs_cluster) {
                Some(cluster) => format!("{command} {cluster}"),
                None => command,
            }
        };
        let Some((before, rest)) = text.split_once('`') else { return text.to_owned() };
        format!("{before}`{}", Vec::from_iter(rest.split('`').map(complete)).join("`"))
    }
}

/// A message with the installed selection in its commands.
#[must_use]
pub fn complete(text: String) -> String {
    match SELECTION.get() {
        Some(selection) => selection.complete(&text),
        None => text,
    }
}

/// Prints a master's warning. `compose` has an object admitted several times, and warns once.
pub fn warn(text: &str) {
    if SELECTION.get().is_none() {
        eprintln!("Warning: {text}");
    } else if !is_repeated(text) {
        eprintln!("warning: {text}");
    }
}

fn is_repeated(text: &str) -> bool {
    WARNED.lock().is_ok_and(|mut seen| !seen.insert(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggested_commands_keep_the_selection() {
        let selection = Selection {
            compose: "quorate compose -p s".into(),
            cluster: Some("--cluster c".into()),
        };
        for (given, expected) in [
            ("a ` and `quorate compose down`.", "a ` and `quorate compose -p s down --cluster c`."),
            ("`quorate compose -p old down`", "`quorate compose -p old down --cluster c`"),
            ("`quorate get nodes`", "`quorate get nodes --cluster c`"),
            ("`docker compose down`", "`docker compose down`"),
        ] {
            assert_eq!(selection.complete(given), expected);
        }
    }

    #[test]
    fn a_warning_is_new_once() {
        assert_eq!(["a", "b", "a"].map(is_repeated), [false, false, true]);
    }
}
