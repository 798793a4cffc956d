//! ACME controllers: register the cluster's account, and obtain and renew the certificates of
//! annotated Ingresses with HTTP-01 challenges.

mod account;
mod certificates;
mod issue;
mod ledger;
mod order;
mod record;
mod route;
mod secret;
mod solver;
mod status;
mod transport;

use quorate_objects::{acme, kinds, time};
use quorate_registry::Object;

pub(crate) use self::account::AcmeAccount;
pub(crate) use self::certificates::AcmeCertificates;
use crate::framework::error::ControllerError;

/// On the solver Ingresses and ledgers in the system namespace: the namespace that they serve.
const NAMESPACE_LABEL: &str = "quorate.dev/acme-namespace";

/// The present, in Unix seconds.
fn now() -> i64 {
    time::timestamp().as_second()
}

/// Formats Unix seconds as RFC 3339.
fn format_time(seconds: i64) -> String {
    time::format(jiff::Timestamp::from_second(seconds).unwrap_or(jiff::Timestamp::MAX))
}

fn is_settings(object: &Object) -> bool {
    *object.kind == kinds::CONFIG_MAP
        && object.namespace() == acme::NAMESPACE
        && object.name() == acme::SETTINGS
}

/// Logs a failed write that the next resync repeats, so that the remaining work goes on.
fn tolerate<T>(result: Result<T, ControllerError>) -> Result<(), ControllerError> {
    match result {
        Err(error @ ControllerError::Fenced(_)) => return Err(error),
        Err(error) if !error.is_benign() => tracing::warn!(%error, "failed to write ACME state"),
        _ => {}
    }
    Ok(())
}

#[cfg(test)]
#[path = "acme_test.rs"]
mod tests;
