//! The `chaos` command: executes the separate `quorate-chaos` binary with the given arguments.

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};

use clap::Args;

use crate::context::Context;
use crate::error::{CliError, Result};

/// The harness is a program of its own, so that this binary does not carry it.
const PROGRAM: &str = "quorate-chaos";

/// Arguments of `quorate chaos`.
#[derive(Args, Debug)]
#[command(disable_help_flag = true)]
pub struct Chaos {
    /// Arguments passed to quorate-chaos
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "ARGUMENTS")]
    args: Vec<OsString>,
}

impl Chaos {
    pub fn run(mut self, context: &Context) -> Result<ExitCode> {
        let mut command_line = Vec::new();
        // Only these use the selected cluster, and so the global flags that precede them.
        if self
            .args
            .first()
            .is_some_and(|first| ["drill", "list", "stop"].iter().any(|it| first == it))
        {
            command_line.push(self.args.remove(0));
            let globals = &context.globals;
            command_line.extend(
                globals.namespace.iter().flat_map(|name| ["--namespace".into(), name.into()]),
            );
            command_line
                .extend(globals.cluster.iter().flat_map(|path| ["--cluster".into(), path.into()]));
        }
        command_line.extend(self.args);
        let own = std::env::current_exe().map_err(|error| {
            CliError::local(format!("cannot locate the quorate binary: {error}"))
        })?;
        let beside = own.with_file_name(PROGRAM);
        let program = if beside.is_file() { beside.as_os_str() } else { PROGRAM.as_ref() };
        // Returns only when it fails.
        let error = Command::new(program).args(command_line).env("QUORATE_BIN", &own).exec();
        Err(CliError::local(format!(
            "cannot run {PROGRAM} (looked next to {} and in PATH): {error}; install it from the \
             same package",
            own.display()
        )))
    }
}
