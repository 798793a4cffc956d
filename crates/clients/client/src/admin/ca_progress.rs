//! The progress of a CA rotation on all masters.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use quorate_proto::v1::{self, CaPhase};

use crate::{Client, ClientError, ClientOptions, Code};

/// Most names in one message.
const MAX_NAMES: usize = 20;

fn unavailable(text: &str) -> ClientError {
    ClientError::new(Code::Unavailable, "ServiceUnavailable", text)
}

/// The combined view of all masters.
#[derive(Debug, Default)]
pub struct CaProgress {
    pub phase: CaPhase,
    pub trust: v1::Trust,
    /// Fingerprint of the next CA.
    pub next: String,
    /// One line for each master that did not answer.
    pub unreachable: Vec<String>,
    /// One line for each thing that a master has yet to do in this phase.
    pub pending: Vec<String>,
    /// The masters that lack the key of the next CA.
    pub without_key: Vec<v1::Member>,
    /// The nodes that no master sees with a certificate of the next CA.
    pub old_nodes: Vec<String>,
    pub old_clients: Vec<String>,
    pub stale_objects: u32,
}

impl CaProgress {
    /// Fails only if no master has answered.
    fn new(
        answers: Vec<(v1::Member, Result<v1::CaStatus, ClientError>)>,
    ) -> Result<Self, ClientError> {
        let (mut progress, mut answered, mut failure) = (Self::default(), false, None);
        let [mut nodes, mut renewed, mut clients] = <[BTreeSet<String>; 3]>::default();
        for (member, answer) in answers {
            let name = &member.name;
            let status = match answer {
                Ok(status) => status,
                Err(error) => {
                    progress.unreachable.push(format!("master {name}: {}", error.brief()));
                    failure = Some(error);
                    continue;
                }
            };
            if !answered {
                progress.phase = status.phase();
                progress.trust = status.trust.clone().unwrap_or_default();
                progress.next = status.next.clone();
            } else if status.phase() != progress.phase {
                progress.pending.push(format!("master {name}: it is in another phase"));
            }
            answered = true;
            progress.pending.extend(status.pending.iter().map(|it| format!("master {name}: {it}")));
            progress.stale_objects = progress.stale_objects.max(status.stale_objects);
            nodes.extend(status.nodes);
            renewed.extend(status.renewed_nodes);
            clients.extend(status.old_clients);
            if !status.has_next_key {
                progress.without_key.push(member);
            }
        }
        if !answered {
            return Err(failure.unwrap_or_else(|| unavailable("the cluster lists no masters")));
        }
        progress.old_nodes = nodes.difference(&renewed).cloned().collect();
        progress.old_clients = clients.into_iter().collect();
        Ok(progress)
    }

    /// A list of names for a message.
    #[must_use]
    pub fn join_names(names: &[String]) -> String {
        let shown = names[..names.len().min(MAX_NAMES)].join(", ");
        match names.len().saturating_sub(MAX_NAMES) {
            0 => shown,
            more => format!("{shown} and {more} more"),
        }
    }

    /// What would break if the old CA were dropped now.
    #[must_use]
    pub fn obstacles(&self) -> Vec<String> {
        let mut obstacles = Vec::new();
        if !self.old_nodes.is_empty() {
            obstacles.push(format!(
                "these nodes are not connected with a new certificate (their agents must be \
                 running, and of this release): {}",
                Self::join_names(&self.old_nodes)
            ));
        }
        if self.stale_objects > 0 {
            obstacles.push(format!(
                "{} kube-root-ca.crt ConfigMaps or token Secrets have not been rewritten (see the \
                 leader's log)",
                self.stale_objects
            ));
        }
        obstacles
    }
}

impl Client {
    /// A client of this master alone, whose calls may take `timeout`.
    ///
    /// # Errors
    /// When the master has no valid URL.
    pub fn of_member(&self, member: &v1::Member, timeout: Duration) -> Result<Self, ClientError> {
        if member.client_url.is_empty() {
            return Err(unavailable("it has been added but has never started"));
        }
        let options = ClientOptions { timeout, attempt_timeout: timeout, ..self.options.clone() };
        self.with_endpoints(&[self.pool.settings.url_of(member)], options)
    }

    /// Asks every current member.
    ///
    /// # Errors
    /// When none answers.
    pub async fn ca_progress(&self) -> Result<CaProgress, ClientError> {
        let ask = |member: v1::Member| async move {
            let status = async { self.of_member(&member, self.options.timeout)?.ca_status().await };
            let status = Box::pin(status).await;
            (member, status)
        };
        CaProgress::new(join_all(self.members().await?.into_iter().map(ask)).await)
    }
}

#[cfg(test)]
#[path = "ca_progress_test.rs"]
mod tests;
