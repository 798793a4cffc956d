//! Logging of the daemons: text or JSON lines on standard error, filtered by `QUORATE_LOG`.

use std::fmt;
use std::io::{self, IsTerminal as _};

use clap::{Args, ValueEnum};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};

/// Logging flags of a daemon.
#[derive(Args, Clone, Copy, Debug)]
pub struct LogArgs {
    /// Format of the log on standard error
    #[arg(long, value_name = "FORMAT", env = "QUORATE_LOG_FORMAT", default_value = "text")]
    log_format: LogFormat,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum LogFormat {
    /// One line per event, for people
    Text,
    /// One object per line: timestamp, level, target, and fields with the message
    Json,
}

/// What is logged unless `QUORATE_LOG` says otherwise. openraft reports every ordinary
/// election step at `info`, and every failed heartbeat at `warn`: more than an operator wants
/// to read.
const DEFAULT_FILTER: &str = "info,openraft=error,h2=warn,hyper=warn,tower=warn";

/// Sets up logging for this process.
///
/// # Errors
/// When `QUORATE_LOG` is not a valid filter.
pub fn init(args: LogArgs) -> io::Result<()> {
    let filter = match std::env::var("QUORATE_LOG") {
        Ok(text) => EnvFilter::try_new(&text).map_err(|e| {
            io::Error::other(format!("QUORATE_LOG={text}: {e}; an example: info,openraft=debug"))
        })?,
        Err(_) => EnvFilter::new(DEFAULT_FILTER),
    };
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(io::stderr);
    // Reporting a failed write to the same closed pipe or full disk would panic.
    let builder = builder.log_internal_errors(false);
    match args.log_format {
        LogFormat::Text => {
            builder.with_ansi(io::stderr().is_terminal()).fmt_fields(EscapedFields).init();
        }
        LogFormat::Json => builder.json().init(),
    }
    Ok(())
}

/// Formats the message and the fields of events and spans with their control characters escaped, so
/// that one event is one line whatever it quotes.
struct EscapedFields;

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, writer: Writer<'writer>, fields: R) -> fmt::Result {
        DefaultFields::new().format_fields(Writer::new(&mut Escaping(writer)), fields)
    }
}

struct Escaping<'writer>(Writer<'writer>);

impl fmt::Write for Escaping<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0.write_str(&quorate_cli::escape_line(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_one_line() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let builder = tracing_subscriber::fmt().with_writer(file.reopen().unwrap());
        let subscriber = builder.with_ansi(false).fmt_fields(EscapedFields).finish();
        let name = "a\nb\x1b[2J";
        tracing::subscriber::with_default(subscriber, || {
            let _span = tracing::info_span!("pod", %name).entered();
            tracing::info!(%name, "deleted {name}");
        });
        let log = std::fs::read_to_string(file.path()).unwrap();
        assert_eq!(log.matches(char::is_control).collect::<Vec<_>>(), ["\n"], "{log:?}");
        assert_eq!(log.matches(r"a\nb").count(), 3, "{log:?}");
    }
}
