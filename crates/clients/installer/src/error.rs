//! Errors of the flag parsers. Commands fail with a `CliError`.

use std::time::Duration;

/// Why a flag's value is invalid.
#[derive(Debug, thiserror::Error)]
pub enum FlagError {
    #[error("other machines cannot reach a loopback address")]
    Loopback,
    #[error("must be the IPv4 address of one host")]
    NotUnicast,
    #[error("must be a DNS name or an IP address, without a scheme or a port")]
    TlsSan,
    #[error("must be 1 to 63 letters, digits, '-', '_' or '.', alphanumeric at both ends")]
    Zone,
    #[error("{0}")]
    Name(String),
    #[error("{0:?}: expected NAME=HOST")]
    Master(String),
    #[error("{0:?} is not a hostname or IP address (omit scheme and port)")]
    Host(String),
    #[error("{0}")]
    Duration(String),
    #[error("must be at least {0:?}")]
    TooShort(Duration),
    #[error("must be one line; put a longer command into a script")]
    NotOneLine,
}
