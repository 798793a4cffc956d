//! Recognizes session failures that only a new certificate can fix, and names the remedy.

use tonic::{Code, Status};

use super::connections::root_cause;

const REJOIN: &str = "create a token with `quorate token create`, and run `quorate join` again on \
                      this machine";
const WRONG_NAME: &str = "start the agent with the --name in its certificate, or issue a \
                          certificate for this name";

/// Returns the problem and its remedy if the session failed because of a certificate. `expired`
/// comes from the local clock, because the master's TLS alert is often lost.
pub(super) fn explain(status: &Status, expired: bool) -> Option<(String, &'static str)> {
    if expired {
        return Some(("the node's certificate has expired".to_owned(), REJOIN));
    }
    let cause = match std::error::Error::source(status) {
        Some(source) => root_cause(source),
        None => status.message().to_owned(),
    };
    let in_handshake = ["invalid peer certificate", "received fatal alert"];
    match status.code() {
        Code::Unauthenticated => Some((cause, REJOIN)),
        Code::PermissionDenied => Some((cause, WRONG_NAME)),
        _ => in_handshake.iter().any(|text| cause.contains(text)).then_some((cause, REJOIN)),
    }
}

#[cfg(test)]
#[path = "rejection_test.rs"]
mod tests;
