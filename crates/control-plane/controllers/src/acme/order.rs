//! The steps of an ACME order (RFC 8555), and the classification of their errors.

use std::collections::{BTreeMap, BTreeSet};

use instant_acme::{
    Account, AuthorizationStatus, CertificateIdentifier, ChallengeStatus, ChallengeType, Error,
    Identifier, NewOrder, Order, Problem,
};

use crate::framework::ControllerError;

const MAX_MESSAGE_CHARS: usize = 400;
/// An order that is not complete after this long has failed.
pub(super) const TIMEOUT_SECONDS: i64 = 30 * 60;
/// How long the CA may retry a failed challenge while the order's other hosts wait.
const RETRY_GRACE_SECONDS: i64 = 2 * 60;

/// Why the CA has not validated each of these hosts.
type Reasons = BTreeMap<String, String>;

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
    // A rate limit names a domain, which may also be a host that works.
    if is_problem(error, "rateLimited") {
        return None;
    }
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
    let error = match account.new_order(&request).await {
        Ok(order) => return Ok(order),
        Err(error) => error,
    };
    let mut failure = blame(&error, hosts);
    if failure.is_none() && is_problem(&error, "rejectedIdentifier") {
        let rejected = Box::pin(find_rejected(account, hosts)).await;
        let message = |host: &String| format!("for {host}, {}", describe(&error));
        failure = rejected.first().map(message).map(|it| Failure::Refused(it, rejected));
    }
    Err(failure.unwrap_or_else(|| Failure::Final(describe(&error))))
}

/// step-ca does not say which host its policy forbids. An order for each one alone does, and expires.
async fn find_rejected(account: &Account, hosts: &BTreeSet<String>) -> BTreeSet<String> {
    if hosts.len() == 1 {
        return hosts.clone();
    }
    let mut rejected = BTreeSet::new();
    for host in hosts {
        let identifiers = [Identifier::Dns(host.clone())];
        match account.new_order(&NewOrder::new(&identifiers)).await {
            Ok(_) => {}
            Err(error) if is_problem(&error, "rejectedIdentifier") => {
                rejected.insert(host.clone());
            }
            Err(_) => break,
        }
    }
    rejected
}

/// Asks the CA to validate the hosts that it has not validated yet. step-ca does so within the
/// request, and leaves the order pending if a host fails.
pub(super) async fn validate(order: &mut Order) -> Result<(), Failure> {
    let (mut authorizations, mut reasons) = (order.authorizations(), Reasons::new());
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        if authorization.status != AuthorizationStatus::Pending {
            continue;
        }
        let host = authorization.identifier().to_string();
        let Some(mut challenge) = authorization.challenge(ChallengeType::Http01) else {
            reasons.insert(host, "it offers no HTTP-01 challenge".to_owned());
            continue;
        };
        let earlier = challenge.error.as_ref().map(detail);
        if challenge.status == ChallengeStatus::Invalid {
            reasons.insert(host, earlier.unwrap_or_else(|| "it gives no reason".to_owned()));
        } else if challenge.status == ChallengeStatus::Pending {
            match (challenge.set_ready().await, earlier) {
                (Ok(()), _) => {}
                // The challenge's own error, since that of a request always has a status.
                (Err(Error::Api(problem @ Problem { status: None, .. })), _) => {
                    reasons.insert(host, detail(&problem));
                }
                // The CA waits longer for a host behind a firewall than we wait for the CA.
                (Err(_), Some(earlier)) => {
                    reasons.insert(host, earlier);
                    break;
                }
                // The CA refuses if an earlier leader's request has just ended. The order's status decides.
                (Err(error), None) => return Err(Failure::Transient(describe(&error))),
            }
        }
    }
    refusal(reasons).map_or(Ok(()), Err)
}

/// Ends an order that is still pending `age` seconds after it was placed, if some hosts hold it up.
pub(super) async fn watch(order: &mut Order, age: i64) -> Result<(), Failure> {
    if age <= RETRY_GRACE_SECONDS {
        return Ok(());
    }
    refusal(failed_hosts(order, age > TIMEOUT_SECONDS).await).map_or(Ok(()), Err)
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
    let failure = refusal(failed_hosts(order, false).await);
    failure.unwrap_or_else(|| Failure::Final(format!("the order is invalid: {general}")))
}

/// The hosts whose challenge has failed. If the order `is_overdue`, also those that hold it up.
async fn failed_hosts(order: &mut Order, is_overdue: bool) -> Reasons {
    let (mut authorizations, mut reasons) = (order.authorizations(), Reasons::new());
    // `validate` stops at a host whose request fails, so those after it have had no turn.
    let mut had_turn = true;
    while let Some(Ok(authorization)) = authorizations.next().await {
        let reason = match authorization.challenges.iter().find_map(|it| it.error.as_ref()) {
            _ if authorization.status == AuthorizationStatus::Valid => continue,
            Some(problem) => detail(problem),
            None if authorization.status == AuthorizationStatus::Invalid => {
                "it gives no reason".to_owned()
            }
            None if is_overdue && had_turn => {
                let mut challenges = authorization.challenges.iter();
                had_turn = challenges.any(|it| it.status != ChallengeStatus::Pending);
                "it did not finish in time".to_owned()
            }
            None => continue,
        };
        reasons.insert(authorization.identifier().to_string(), reason);
    }
    reasons
}

fn refusal(reasons: Reasons) -> Option<Failure> {
    let (host, reason) = reasons.last_key_value()?;
    let message = format!(
        "the CA failed to validate {}: {reason}; check that its DNS records lead to the ingress \
         controller, and that port 80 is open",
        one_line(host)
    );
    Some(Failure::Refused(message, reasons.into_keys().collect()))
}

#[cfg(test)]
#[path = "order_test.rs"]
mod tests;
