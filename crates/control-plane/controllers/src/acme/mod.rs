//! ACME controllers: register the cluster's account, and obtain and renew the certificates of
//! annotated Ingresses with HTTP-01 challenges.

mod account;
mod certificates;
mod issue;
mod ledger;
mod order;
mod record;
mod renewal;
mod route;
mod secret;
mod solver;
mod status;
mod suspects;
mod transport;
mod weekly;

use std::sync::Arc;

use quorate_objects::acme::{self, Account, Settings};
use quorate_objects::own::cluster_config::{ClusterConfig, NAME};
use quorate_objects::time;

pub(crate) use self::account::AcmeAccount;
pub(crate) use self::certificates::AcmeCertificates;
use crate::framework::{Context, ControllerError};

/// On the solver Ingresses and ledgers in the system namespace: the namespace that they serve.
const NAMESPACE_LABEL: &str = "quorate.dev/acme-namespace";

/// Why there is no account or no certificate.
#[derive(Debug, thiserror::Error)]
enum AcmeError {
    #[error("{}", acme::DISABLED)]
    Disabled,
    #[error("ACME needs a cluster with TLS, and the masters run with --insecure")]
    NeedsTls,
    #[error("{}", order::describe(.0))]
    Ca(Box<instant_acme::Error>),
    #[error("failed to store its key: {0}")]
    StoreKey(#[source] ControllerError),
    #[error("the Secret kube-system/{0} is damaged; an administrator can restore or delete it")]
    Damaged(String),
    #[error(
        "the Secret {0} holds data that did not come from ACME, and is left alone; delete it, or \
         choose another secretName"
    )]
    ForeignSecret(String),
    #[error(transparent)]
    Cluster(#[from] ControllerError),
}

impl From<instant_acme::Error> for AcmeError {
    fn from(error: instant_acme::Error) -> Self {
        Self::Ca(Box::new(error))
    }
}

/// It is missing only until the leader has created it, which does not mean that ACME is disabled.
fn config(context: &Context) -> Result<Arc<ClusterConfig>, ControllerError> {
    let missing = || ControllerError::NotFound(format!("the ClusterConfig {NAME}"));
    context.try_get("", NAME)?.ok_or_else(missing)
}

/// The settings and the account, or why there are none.
fn configuration(context: &Context) -> Result<(Settings, Account), AcmeError> {
    let config = config(context)?;
    let spec = config.spec.acme.as_ref().ok_or(AcmeError::Disabled)?;
    Ok((spec.settings(), config.status.acme.account()))
}

/// The present, in Unix seconds.
fn now() -> i64 {
    time::timestamp().as_second()
}

/// Formats Unix seconds as RFC 3339.
fn format_time(seconds: i64) -> String {
    time::format(jiff::Timestamp::from_second(seconds).unwrap_or(jiff::Timestamp::MAX))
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
