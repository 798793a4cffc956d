//! `quorate chaos`: this binary is the chaos harness when it is started as `quorate-chaos`.

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, ExitCode};

use anyhow::Context as _;
use clap::Args;
use quorate_chaos::cli::Cli;
use quorate_cli::context::Context;
use quorate_cli::error::{CliError, Result};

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
    /// Replaces this process, to pass the harness its arguments and the binary to test.
    pub fn run(mut self, context: &Context) -> Result<ExitCode> {
        let mut command_line = Vec::new();
        // Only these use the selected cluster, and so the global flags that precede them.
        let uses_cluster =
            |first: &OsString| ["drill", "list", "stop"].iter().any(|it| first == it);
        if self.args.first().is_some_and(uses_cluster) {
            command_line.push(self.args.remove(0));
            if let Some(name) = &context.globals.namespace {
                command_line.extend(["--namespace".into(), name.into()]);
            }
            if let Some(path) = context.selected()? {
                command_line.extend(["--cluster".into(), path.into()]);
            }
        }
        command_line.extend(self.args);
        let own = std::env::current_exe().map_err(|error| {
            CliError::local(format!("cannot locate the quorate binary: {error}"))
        })?;
        // Returns only when it fails.
        let error =
            Command::new(&own).arg0(PROGRAM).args(command_line).env("QUORATE_BIN", &own).exec();
        Err(CliError::local(format!("cannot run {}: {error}", own.display())))
    }
}

/// Whether this process was started under the harness's name.
pub fn is_invoked() -> bool {
    std::env::args_os().next().is_some_and(|name| Path::new(&name).ends_with(PROGRAM))
}

/// Runs the harness with the command line of this process.
pub fn run_harness() -> ExitCode {
    quorate_workstation::detached::set_name(c"quorate-chaos");
    let cli: Cli = match quorate_cli::parse(std::env::args_os()) {
        Ok(cli) => cli,
        Err(code) => return code,
    };
    let runtime = tokio::runtime::Runtime::new().context("failed to start the async runtime");
    let result = runtime.and_then(|runtime| runtime.block_on(cli.run()));
    result.unwrap_or_else(|error| crate::exit_code(Err(error)))
}
