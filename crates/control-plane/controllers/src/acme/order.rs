//! The steps of an ACME order (RFC 8555), and the classification of their errors.

use std::collections::BTreeSet;

use instant_acme::{
    Account, AuthorizationStatus, CertificateIdentifier, ChallengeStatus, ChallengeType, Error,
    Identifier, NewOrder, Order, Problem,
};

use crate::framework::ControllerError;

const MAX_MESSAGE_CHARS: usize = 400;

/// Why a step failed.
#[derive(Debug)]
pub(super) enum Failure {
    /// The order is over.
    Final(String),
    /// The order is over because of these hosts.
    Refused(String, BTreeSet<String>),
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
        _ if is_problem(error, "externalAccountRequired") => {
            "the CA needs an external account; pass --eab-key-id and --eab-key-file to \
             `quorate acme enable`"
                .to_owned()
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

/// The failure of the hosts that a refusal names, if it names any. Some CAs do so only in its text.
fn blame(error: &Error, hosts: &BTreeSet<String>) -> Option<Failure> {
    // A rate limit (429) names a domain, which may also be a host that works.
    let Error::Api(problem @ Problem { status: Some(400 | 403), .. }) = error else { return None };
    let text = problem.to_string();
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !".-".contains(c));
    let named: BTreeSet<String> =
        words.filter_map(|word| hosts.get(word.trim_end_matches('.'))).cloned().collect();
    (!named.is_empty()).then(|| Failure::Refused(describe(error), named))
}

/// Any error ends the attempt, because the CA may have counted the order.
pub(super) async fn place(
    account: &Account,
    hosts: &BTreeSet<String>,
    replaces: Option<CertificateIdentifier<'static>>,
) -> Result<Order, Failure> {
    let identifiers: Vec<Identifier> = hosts.iter().cloned().map(Identifier::Dns).collect();
    let mut request = NewOrder::new(&identifiers);
    if let Some(id) = replaces {
        request = request.replaces(id);
    }
    let placed = account.new_order(&request).await;
    placed.map_err(|error| blame(&error, hosts).unwrap_or_else(|| Failure::Final(describe(&error))))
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
    let finalized = order.finalize_csr(&request).await;
    finalized.map_err(|error| blame(&error, hosts).unwrap_or_else(|| error.into()))
}

/// Explains an invalid order, preferably by the challenges that failed.
pub(super) async fn explain(order: &mut Order) -> Failure {
    let general = order.state().error.as_ref().map_or_else(|| "it has expired".to_owned(), detail);
    let mut authorizations = order.authorizations();
    let (mut message, mut refused) = (None, BTreeSet::new());
    while let Some(Ok(authorization)) = authorizations.next().await {
        if let Some(problem) = authorization.challenges.iter().find_map(|it| it.error.as_ref()) {
            let host = authorization.identifier().to_string();
            message = Some(format!(
                "the CA failed to validate {}: {}; check that its DNS records lead to the ingress \
                 controller, and that port 80 is open",
                one_line(&host),
                detail(problem)
            ));
            refused.insert(host);
        }
    }
    match message {
        Some(message) => Failure::Refused(message, refused),
        None => Failure::Final(format!("the order is invalid: {general}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn classify(status: u16, name: &str, detail: &str) -> Failure {
        Failure::from(problem(status, name, detail))
    }

    fn problem(status: u16, name: &str, detail: &str) -> Error {
        Error::Api(Problem {
            r#type: Some(format!("urn:ietf:params:acme:error:{name}")),
            detail: Some(detail.to_owned()),
            status: Some(status),
            subproblems: Vec::new(),
        })
    }

    #[test]
    fn a_refusal_blames_only_the_hosts_that_it_names() {
        let hosts = BTreeSet::from(["a.test", "www.a.test"].map(str::to_owned));
        let error = problem(400, "rejectedIdentifier", "not for \"www.a.test\"");
        let Some(Failure::Refused(_, named)) = blame(&error, &hosts) else { panic!("{error}") };
        assert_eq!(Vec::from_iter(named), ["www.a.test"]);
        assert!(blame(&problem(429, "rateLimited", "too many for a.test"), &hosts).is_none());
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
