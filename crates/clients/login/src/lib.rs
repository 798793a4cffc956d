//! A workstation's login at an OpenID Connect provider, and the renewal of its ID token.
//!
//! A cluster directory holds the [`Session`], and beside it the bare token, which clients re-read.

mod browser;
mod device;
mod https;
mod provider;
mod session;

pub use provider::Provider;
pub use session::{FILES, Session, Source, keep_fresh};

/// Why there is no ID token. No message contains a token.
#[derive(Debug, thiserror::Error)]
pub enum LoginError {
    #[error("{url}: {problem}")]
    Provider { url: String, problem: String },
    /// An error response of OAuth.
    #[error("the provider refused the request: {code:?} {description:?}{}", hint(.code))]
    Refused { code: String, description: String },
    #[error("the provider returned no valid ID token")]
    NoIdToken,
    #[error("the provider has no {0}; check --issuer, or try with or without --device")]
    Unsupported(&'static str),
    #[error("the provider renews no ID tokens of this login")]
    NotRenewable,
    #[error("timed out waiting for you to log in")]
    Abandoned,
    #[error("failed to listen on port {0}: {1}; use --device, or another --port")]
    Listen(u16, std::io::Error),
    #[error("--token-command failed: {0}")]
    Command(String),
    #[error("{}: {error}", path.display())]
    File { path: std::path::PathBuf, error: std::io::Error },
    #[error("the login has expired, and {0}; run `quorate login`")]
    Expired(Box<LoginError>),
}

type Result<T, E = LoginError> = std::result::Result<T, E>;

fn hint(code: &str) -> &'static str {
    match code {
        "invalid_client" | "unauthorized_client" => {
            "; check --client-id, its secret if it has one, and that the provider allows it this flow"
        }
        _ => "",
    }
}
