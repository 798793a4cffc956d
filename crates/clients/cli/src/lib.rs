// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

// First, because its macros apply only to the modules that follow.
#[macro_use]
pub mod output;

pub mod archived_logs;
pub mod commands;
pub mod context;
pub mod error;
pub mod json;
pub mod local;
mod manifests;
mod object_watch;
mod operation;
mod pods;
pub mod resource;
pub mod s3;
pub mod saved_cluster;
mod skew;
pub mod terminal;
#[cfg(test)]
mod testing;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{ArgAction, Parser};

pub use output::escape::line as escape_line;

use context::{Context, Running};
use error::CliError;

/// Parses the command line. Mistakes end with 1, as `kubectl`'s do, help and version with 0;
/// in both cases everything has been printed.
///
/// # Errors
/// The exit code, when there is nothing to run.
pub fn parse<T: Parser>(args: impl IntoIterator<Item = OsString>) -> Result<T, ExitCode> {
    read(args).map_err(|error| {
        // When even that cannot be printed, the exit code has to say it.
        let _ = error.print();
        if error.use_stderr() { ExitCode::FAILURE } else { ExitCode::SUCCESS }
    })
}

/// Parses as the commands are written, so that help shows flags without values, and with values
/// for flags when that is what may be wrong.
pub fn read<T: Parser>(args: impl IntoIterator<Item = OsString>) -> Result<T, clap::Error> {
    let args: Vec<OsString> = args.into_iter().collect();
    let result = T::try_parse_from(&args);
    // In the words of clap, `--force=true` is a value too many, and `-A=true` has a flag `-=`.
    let refused = [ErrorKind::TooManyValues, ErrorKind::UnknownArgument];
    if !result.as_ref().is_err_and(|error| refused.contains(&error.kind())) {
        return result;
    }
    let mut matches = with_values(T::command()).try_get_matches_from(&args)?;
    T::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut T::command()))
}

/// As in kubectl, every flag may say its value, but only after an equals sign: `--force=false`.
pub fn with_values(command: clap::Command) -> clap::Command {
    let flag = |arg: clap::Arg| match arg.get_action() {
        ArgAction::SetTrue => arg.num_args(0..=1).require_equals(true).value_name("BOOL"),
        _ => arg,
    };
    command.mut_args(flag).mut_subcommands(with_values)
}

/// Runs one command to its end, and reports its failure.
pub async fn run(context: &Context, command: Running<'_>) -> ExitCode {
    let result = match context.check_selection() {
        Ok(()) => command.await,
        Err(error) => Err(error),
    };
    match result {
        Ok(code) => {
            Box::pin(context.refresh_cluster_file()).await;
            code
        }
        Err(CliError::BrokenPipe) => ExitCode::SUCCESS,
        Err(CliError::Reported) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error}");
            Box::pin(context.explain(&error)).await;
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
#[path = "lib_test.rs"]
mod tests;
