//! The command line of the client-only binary.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory as _, Parser, Subcommand};
use quorate_cli::context::{Context, Globals};
use quorate_cli::error::ServerOnly;

use crate::failover_proxy::{self, FailoverProxyArgs};

/// The commands that only the full binary has. A test there compares the two.
pub const SERVER_COMMANDS: &[&str] = &[
    "agent",
    "certificates",
    "chaos",
    "dns",
    "doctor",
    "down",
    "edge",
    "endpoint",
    "fault",
    "fence",
    "init",
    "join",
    "leave",
    "master",
    "purge",
    "recover",
    "set-address",
    "shutdown",
    "up",
];

const VERSION: &str = concat!(env!("QUORATE_VERSION"), ", client only");

/// The client of Quorate, a container orchestrator.
#[derive(Parser)]
#[command(name = "quorate", version = VERSION, max_term_width = 100)]
#[command(defer(crate::help::group_commands))]
pub struct Cli {
    #[command(flatten)]
    globals: Globals,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    #[command(name = quorate_cli::local::proxy::COMMAND, hide = true)]
    FailoverProxy(FailoverProxyArgs),
    #[command(flatten)]
    User(crate::Command),
}

/// Runs the command line of this process.
pub fn run() -> ExitCode {
    let args: Vec<OsString> = std::env::args_os().collect();
    if is_server_command(&args) {
        eprintln!("error: {ServerOnly}");
        return ExitCode::FAILURE;
    }
    let cli: Cli = match quorate_cli::parse(args) {
        Ok(cli) => cli,
        Err(code) => return code,
    };
    let command = match cli.command {
        Command::FailoverProxy(args) => return failover_proxy::run(&args),
        Command::User(command) => command,
    };
    let runtime = match tokio::runtime::Runtime::new() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("failed to start the async runtime: {error}");
            return ExitCode::FAILURE;
        }
    };
    let code = runtime.block_on(async {
        let context = Context::new(cli.globals, crate::hooks(), Cli::command());
        quorate_cli::run(&context, command.run(&context)).await
    });
    // A thread may still wait for standard input.
    runtime.shutdown_background();
    code
}

/// Parses only the global flags and the command's name.
fn is_server_command(args: &[OsString]) -> bool {
    let root = <Globals as clap::Args>::augment_args(clap::Command::new("quorate"));
    root.allow_external_subcommands(true).try_get_matches_from(args).is_ok_and(|matches| {
        matches.subcommand_name().is_some_and(|name| SERVER_COMMANDS.contains(&name))
    })
}

#[cfg(test)]
#[path = "client_only_test.rs"]
mod tests;
