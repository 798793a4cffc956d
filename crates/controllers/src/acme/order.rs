//! The steps of an ACME order (RFC 8555), and the classification of their errors.

use std::collections::BTreeSet;

use instant_acme::{
    Account, AuthorizationStatus, ChallengeStatus, ChallengeType, Error, Identifier, NewOrder,
    Order, Problem,
};

use crate::framework::error::ControllerError;

const MAX_MESSAGE_CHARS: usize = 400;

/// Why a step failed.
#[derive(Debug)]
pub(super) enum Failure {
    /// The order is over.
    Final(String),
    /// The step may succeed later.
    Transient(String),
    /// The cluster failed a write. The order stays open, however long that lasts.
    Write(ControllerError),
}

impl From<ControllerError> for Failure {
    fn from(error: ControllerError) -> Self {
        Self::Write(error)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let is_refusal = matches!(&error, Error::Api(Problem { status: Some(400..=499), .. }));
        if is_refusal && !is_problem(&error, "badNonce") {
            Self::Final(describe(&error))
        } else {
            Self::Transient(describe(&error))
        }
    }
}

/// Whether the CA has responded with this type of problem.
pub(super) fn is_problem(error: &Error, name: &str) -> bool {
    let Error::Api(Problem { r#type: Some(urn), .. }) = error else { return false };
    urn.strip_prefix("urn:ietf:params:acme:error:") == Some(name)
}

/// An error as one line of bounded length.
pub(super) fn describe(error: &Error) -> String {
    match error {
        _ if is_problem(error, "accountDoesNotExist") => {
            "the CA does not know the account; `quorate acme retry` registers a new one".to_owned()
        }
        Error::Api(problem) => format!("the CA responded: {}", detail(problem)),
        Error::Json(_) => "the server's response is not ACME; check the directory URL".to_owned(),
        other => one_line(&other.to_string()),
    }
}

fn detail(problem: &Problem) -> String {
    one_line(problem.to_string().trim_start_matches("API error").trim_start_matches([':', ' ']))
}

/// The CA's text can quote whatever a host has responded.
fn one_line(text: &str) -> String {
    let printable = text.chars().map(|c| if c.is_ascii_graphic() { c } else { ' ' });
    printable.take(MAX_MESSAGE_CHARS).collect()
}

pub(super) async fn place(account: &Account, hosts: &BTreeSet<String>) -> Result<Order, Error> {
    let identifiers: Vec<Identifier> = hosts.iter().cloned().map(Identifier::Dns).collect();
    account.new_order(&NewOrder::new(&identifiers)).await
}

/// Asks the CA to validate the hosts that it has not validated yet.
pub(super) async fn validate(order: &mut Order) -> Result<(), Failure> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        if authorization.status != AuthorizationStatus::Pending {
            continue;
        }
        let Some(mut challenge) = authorization.challenge(ChallengeType::Http01) else {
            return Err(Failure::Final("the CA offers no HTTP-01 challenge".to_owned()));
        };
        if challenge.status == ChallengeStatus::Pending {
            // The CA refuses if an earlier leader's request has just ended. The order's status decides.
            challenge.set_ready().await.map_err(|error| Failure::Transient(describe(&error)))?;
        }
    }
    Ok(())
}

pub(super) async fn finalize(
    order: &mut Order,
    key: &str,
    hosts: &BTreeSet<String>,
) -> Result<(), Failure> {
    let request = quorate_pki::site_request(key, hosts.iter().cloned().collect())
        .map_err(|error| Failure::Final(format!("failed to create the CSR: {error}")))?;
    Ok(order.finalize_csr(&request).await?)
}

/// Explains an invalid order, preferably by the challenge that failed.
pub(super) async fn explain(order: &mut Order) -> String {
    let general = order.state().error.as_ref().map_or_else(|| "it has expired".to_owned(), detail);
    let mut authorizations = order.authorizations();
    while let Some(Ok(authorization)) = authorizations.next().await {
        if let Some(problem) = authorization.challenges.iter().find_map(|it| it.error.as_ref()) {
            return format!(
                "the CA failed to validate {}: {}; check that its DNS records lead to the ingress \
                 controller, and that port 80 is open",
                one_line(&authorization.identifier().to_string()),
                detail(problem)
            );
        }
    }
    format!("the order is invalid: {general}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn classify(status: u16, name: &str, detail: &str) -> Failure {
        Failure::from(Error::Api(Problem {
            r#type: Some(format!("urn:ietf:params:acme:error:{name}")),
            detail: Some(detail.to_owned()),
            status: Some(status),
            subproblems: Vec::new(),
        }))
    }

    #[test]
    fn only_refusals_end_an_order() {
        assert!(matches!(classify(503, "serverInternal", ""), Failure::Transient(_)));
        assert!(matches!(classify(400, "badNonce", ""), Failure::Transient(_)));
        let Failure::Final(text) = classify(429, "rateLimited", &"slow\n\x1b".repeat(999)) else {
            panic!("a rate limit must end the order");
        };
        assert!(text.starts_with("the CA responded: slow  slow") && text.len() < 500, "{text}");
    }
}
