//! The node's credentials: follows the cluster's CAs and token key, and renews the node's
//! certificate. Sessions notice a new certificate by themselves.

mod renewal;
mod trust;

use std::collections::BTreeMap;

use quorate_pki::{MASTERS, NODE_PREFIX, NODES, Subject};
use quorate_proto::v1;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use self::renewal::Renewal;
use crate::{AgentError, AgentOptions, HOLLOW_LABEL};

/// gRPC channels to the connected masters, by session.
pub(crate) type Channels = BTreeMap<u64, Channel>;

/// Starts the background task, if the node needs one, and returns the sender for its channels.
/// Sends `token_key_changed()` to `out` whenever the service account signing key changes.
pub(crate) fn start<E: Send + 'static>(
    options: &AgentOptions,
    out: &mpsc::Sender<E>,
    token_key_changed: fn() -> E,
    cancel: &CancellationToken,
) -> watch::Sender<Channels> {
    let (sender, channels) = watch::channel(Channels::new());
    let Some(tls) = options.tls.clone() else { return sender };
    // Thousands of hollow nodes share one certificate, and its issuer is responsible for replacing
    // it.
    if options.labels.contains_key(HOLLOW_LABEL) && subject(options).is_some_and(|s| s.is_master())
    {
        return sender;
    }
    let (publish, trust) = watch::channel(v1::Trust::default());
    let renewal = Renewal::new(tls, options.node_name.clone(), channels.clone(), trust.clone());
    let out = out.clone();
    let work = async move {
        let tokens = report_token_keys(trust, out, token_key_changed);
        tokio::join!(Box::pin(trust::follow(channels, publish)), Box::pin(renewal.run()), tokens);
    };
    // Task "credentials": ends with the agent; failures are logged and retried.
    tokio::spawn(cancel.clone().run_until_cancelled_owned(work));
    sender
}

/// Reports each change of the token signing key. The first key does not count, because a new agent
/// has no cached tokens.
async fn report_token_keys<E>(
    mut trust: watch::Receiver<v1::Trust>,
    out: mpsc::Sender<E>,
    changed: fn() -> E,
) {
    let mut known = String::new();
    while trust.changed().await.is_ok() {
        let key = trust.borrow_and_update().token_key.clone();
        if key.is_empty() || key == known {
            continue;
        }
        if !std::mem::replace(&mut known, key).is_empty() {
            tracing::info!("service account key changed; renewing tokens");
            let _ = out.send(changed()).await;
        }
    }
}

/// Checks that masters will accept the certificate for all of `count` hollow nodes.
pub(crate) fn check_hollow(options: &AgentOptions, count: usize) -> Result<(), AgentError> {
    let Some(subject) = subject(options) else { return Ok(()) };
    let first = format!("{}-0", options.node_name);
    if subject.is_master() || (count == 1 && is_node(&subject, &first)) {
        return Ok(());
    }
    Err(AgentError::Options(format!(
        "--tls-dir: the certificate of {:?} does not fit the hollow nodes, which are named {first} \
         and so on; use a certificate of the organisation {MASTERS}, or for a single node the \
         certificate of {NODE_PREFIX}{first}",
        subject.common_name
    )))
}

fn subject(options: &AgentOptions) -> Option<Subject> {
    Some(options.tls.as_ref()?.current().info()?.subject)
}

fn is_node(subject: &Subject, node: &str) -> bool {
    subject.common_name.strip_prefix(NODE_PREFIX) == Some(node)
        && subject.organisations.iter().any(|group| group == NODES)
        && !subject.is_master()
}

#[cfg(test)]
#[path = "credentials_test.rs"]
mod tests;
