//! The masters of a CA rotation: collects their progress, and keeps the CLI's own certificates in
//! step with it.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use quorate_client::v1::{self, CaPhase};
use quorate_client::{Client, ClientOptions, ClusterFile};
use quorate_pki::{Tls, fingerprint, issuer_in, save_bundle, split_bundle};
use tokio::time::{Instant, sleep};

use super::{ADMIN, PKI, explain, join_names};
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::local::kubeconfig::{self, KUBECONFIG};

/// How long the masters may take to complete a phase. It covers a restart.
const PHASE_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The combined view of all masters.
#[derive(Debug, Default)]
pub(super) struct Progress {
    pub phase: CaPhase,
    pub trust: v1::Trust,
    /// Fingerprint of the next CA.
    next: String,
    /// One line for each master that did not answer.
    pub unreachable: Vec<String>,
    /// One line for each thing that a master has yet to do in this phase.
    pub pending: Vec<String>,
    /// The masters that lack the key of the next CA.
    pub without_key: Vec<v1::Member>,
    /// The nodes that no master sees with a certificate of the next CA.
    pub old_nodes: Vec<String>,
    pub old_clients: Vec<String>,
    stale_objects: u32,
}

impl Progress {
    /// Fails only if no master has answered.
    fn new(answers: Vec<(v1::Member, Result<v1::CaStatus>)>) -> Result<Self> {
        let (mut progress, mut answered, mut failure) = (Self::default(), false, None);
        let [mut nodes, mut renewed, mut clients] = <[BTreeSet<String>; 3]>::default();
        for (member, answer) in answers {
            let name = &member.name;
            let status = match answer {
                Ok(status) => status,
                Err(error) => {
                    progress.unreachable.push(format!("master {name}: {error}"));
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
            return Err(failure.unwrap_or_else(|| CliError::local("the cluster lists no masters")));
        }
        progress.old_nodes = nodes.difference(&renewed).cloned().collect();
        progress.old_clients = clients.into_iter().collect();
        Ok(progress)
    }

    pub fn require_all_masters(&self) -> Result<()> {
        if self.unreachable.is_empty() {
            return Ok(());
        }
        Err(CliError::local(format!(
            "a CA rotation needs every master: start these, or remove them with `quorate members \
             remove`\n  {}",
            self.unreachable.join("\n  ")
        )))
    }

    /// What would break if the old CA were dropped now.
    pub fn obstacles(&self) -> Vec<String> {
        let mut obstacles = Vec::new();
        if !self.old_nodes.is_empty() {
            obstacles.push(format!(
                "these nodes are not connected with a new certificate (their agents must be \
                 running, and of this release): {}",
                join_names(&self.old_nodes)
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

/// Reaches the masters. It keeps no client, because its certificates change during a rotation.
pub(super) struct Masters {
    file: ClusterFile,
    timeout: Duration,
}

impl Masters {
    pub fn new(context: &Context) -> Result<Self> {
        Ok(Self { file: context.cluster()?, timeout: context.timeout() })
    }

    fn tls(&self) -> Result<Tls> {
        self.file.tls()?.ok_or_else(|| {
            CliError::local("this cluster uses plain HTTP (--insecure), so it has no CA")
        })
    }

    fn options(&self) -> Result<ClientOptions> {
        let tls = Some(self.tls()?);
        Ok(ClientOptions { timeout: self.timeout, tls, ..ClientOptions::default() })
    }

    fn any(&self) -> Result<Client> {
        Ok(Client::from_cluster_file(&self.file, self.options()?)?)
    }

    fn one(&self, member: &v1::Member) -> Result<Client> {
        if member.client_url.is_empty() {
            return Err(CliError::local("it has been added but has never started"));
        }
        Ok(Client::new(vec![member.client_url.clone()], self.options()?)?)
    }

    async fn status_of(&self, member: v1::Member) -> (v1::Member, Result<v1::CaStatus>) {
        let status = match self.one(&member) {
            Ok(client) => client.ca_status().await.map_err(explain),
            Err(error) => Err(error),
        };
        (member, status)
    }

    /// Asks every current member.
    pub async fn progress(&self) -> Result<Progress> {
        let members = self.any()?.members().await?;
        Progress::new(join_all(members.into_iter().map(|member| self.status_of(member))).await)
    }

    pub async fn install(&self, members: &[v1::Member], next: &v1::NextCa) -> Result<()> {
        for member in members {
            self.one(member)?.install_next_ca(next.clone()).await.map_err(|error| {
                CliError::local(format!("master {}: {}", member.name, error.message))
            })?;
        }
        Ok(())
    }

    /// Copies the next CA's key to the masters that lack it, and returns that CA's certificate.
    pub async fn share_next_ca(&self, progress: &Progress) -> Result<String> {
        if !progress.without_key.is_empty() {
            let next = self.any()?.export_next_ca().await?;
            self.install(&progress.without_key, &next).await?;
        }
        let is_next = |ca: &String| fingerprint(ca).as_ref() == Some(&progress.next);
        split_bundle(&progress.trust.bundle).into_iter().find(is_next).ok_or_else(|| {
            CliError::local("the masters' CA bundle lacks the new CA; see `quorate ca status`")
        })
    }

    /// Enters a phase, and returns it.
    pub async fn advance(&self, phase: CaPhase, certificate: &str) -> Result<CaPhase> {
        self.any()?.advance_ca_rotation(phase, certificate).await?;
        Ok(phase)
    }

    /// Waits until every master has completed the phase, then updates the CLI's own files.
    pub async fn complete(&self, phase: CaPhase) -> Result<()> {
        let deadline = Instant::now() + PHASE_TIMEOUT;
        loop {
            let problems = match self.progress().await {
                Ok(progress) if !progress.unreachable.is_empty() => progress.unreachable,
                Ok(progress) if !progress.pending.is_empty() => progress.pending,
                Ok(progress) if progress.phase == phase => return self.follow(&progress).await,
                Ok(_) => {
                    return Err(CliError::local(
                        "another `quorate ca` command has moved the rotation on; see `quorate ca \
                         status`",
                    ));
                }
                Err(error) => vec![error.to_string()],
            };
            if Instant::now() >= deadline {
                return Err(CliError::local(format!(
                    "the rotation has paused; fix this and repeat the command:\n  {}",
                    problems.join("\n  ")
                )));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Updates the CLI's certificates and the kubeconfig beside them. Where it shares them with a
    /// master, that master has already replaced the certificates.
    async fn follow(&self, progress: &Progress) -> Result<()> {
        let (dir, own, trust) = (self.file.folder.join(PKI), self.tls()?, &progress.trust);
        if split_bundle(&own.ca) != split_bundle(&trust.bundle) {
            save_bundle(&dir, &trust.bundle)?;
        }
        if progress.phase >= CaPhase::Issuing
            && issuer_in(&trust.bundle, &own.cert).as_ref() != Some(&progress.next)
        {
            let (key, request) = quorate_pki::request()
                .map_err(|error| CliError::local(format!("cannot create a key: {error}")))?;
            let issued = self.any()?.reissue(request).await?;
            Tls { ca: issued.bundle, cert: issued.certificate, key }.save(&dir, ADMIN)?;
            eprintln!("replaced {}.crt", dir.join(ADMIN).display());
        }
        if self.file.folder.join(KUBECONFIG).exists()
            && self.file.path.ends_with(ClusterFile::FILE_NAME)
        {
            kubeconfig::write(&self.file.folder)?;
        }
        Ok(())
    }

    /// Waits until there are no obstacles, or they have not become fewer for `timeout`.
    pub async fn wait_for_nodes(&self, timeout: Duration) -> Result<Progress> {
        let (mut fewest, mut deadline) = (u64::MAX, Instant::now());
        loop {
            let progress = self.progress().await?;
            let left = progress.old_nodes.len() as u64 + u64::from(progress.stale_objects);
            if left < fewest {
                (fewest, deadline) = (left, Instant::now() + timeout);
            }
            if left == 0 || Instant::now() >= deadline {
                return Ok(progress);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// The users whose newest certificate is of the old CA.
    pub async fn users_to_reissue(&self) -> Result<Vec<String>> {
        let users = self.any()?.users().await?.into_iter();
        let old = users.filter(|user| ["reissue", "untrusted"].contains(&user.state.as_str()));
        Ok(old.map(|user| user.name).collect())
    }
}

#[cfg(test)]
#[path = "masters_test.rs"]
mod tests;
