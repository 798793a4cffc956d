//! The `ca` command: shows the cluster's CAs, and rotates them in two steps between which the old
//! and the new one are both trusted.

mod masters;

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use jiff::Timestamp;
use quorate_client::v1::{self, CaPhase};
use quorate_client::{ClientError, Code};
use quorate_objects::time;
use quorate_pki::{CertificateAuthority, CertificateInfo, fingerprint, split_bundle};

use self::masters::{Masters, Progress};
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::output::{print, table};

/// The directory beside cluster.json that holds the CLI's certificates.
pub(super) const PKI: &str = "pki";
/// Name of the CLI's certificate.
pub(super) const ADMIN: &str = "admin";

/// How long `rotate` waits for one more node, and `finish` for the last ones.
const ROTATE_NODE_TIMEOUT: Duration = Duration::from_secs(30);
const FINISH_NODE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for masters and clients to move to new connections: they reload their files every 2 s.
const RECONNECT_TIME: Duration = Duration::from_secs(3);
/// Most names in one message.
const MAX_NAMES: usize = 20;

const NEXT_STEPS: &str = "\
Both CAs are trusted now. Before you run `quorate ca finish`:
  - renew each user with `quorate user add`, and each copy of `quorate kubeconfig`
  - copy ca.crt, monitoring.crt and monitoring.key from a master to Prometheus again
  - run `quorate ca rotate` on every other workstation that has a copy of admin.crt
  - copy the tokens of service account token Secrets again where they are used outside the cluster
  - restart the pods that read their service account's ca.crt only at startup";

/// Arguments of `quorate ca`.
#[derive(Args, Debug)]
pub struct Ca {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Show the trusted CAs and the progress of a rotation
    Status,
    /// Start or resume a rotation: add a new CA and service account key, and move the nodes to them
    ///
    /// The old ones stay trusted until `quorate ca finish`. All masters must be running.
    Rotate,
    /// Finish a rotation: stop trusting the old CA and service account key, and delete join tokens
    Finish {
        /// Finish even if nodes still lack a new certificate; they will have to join again
        #[arg(long)]
        force: bool,
    },
}

impl Ca {
    pub async fn run(self, context: &Context) -> Result<ExitCode> {
        let masters = Masters::new(context)?;
        match self.action {
            Action::Status => Box::pin(status(&masters)).await?,
            Action::Rotate => Box::pin(rotate(&masters)).await?,
            Action::Finish { force } => Box::pin(finish(&masters, force)).await?,
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// Adds the remedy to the error of a master that lacks the `Credentials` service.
pub(super) fn explain(error: ClientError) -> CliError {
    if error.code == Code::Unimplemented {
        return CliError::local(
            "a master runs an older release: upgrade all masters, then run `quorate upgrade \
             finalize`",
        );
    }
    error.into()
}

/// Unix seconds in RFC 3339.
pub(super) fn format_time(seconds: i64) -> String {
    time::format(Timestamp::from_second(seconds).unwrap_or(Timestamp::MAX))
}

fn join_names(names: &[String]) -> String {
    let shown = names[..names.len().min(MAX_NAMES)].join(", ");
    match names.len().saturating_sub(MAX_NAMES) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

async fn status(masters: &Masters) -> Result<()> {
    let progress = masters.progress().await?;
    let trust = &progress.trust;
    let mut rows = vec![["CA", "EXPIRES", "USE"].map(str::to_owned).to_vec()];
    for ca in split_bundle(&trust.bundle) {
        let id = fingerprint(&ca).unwrap_or_default();
        let expires = CertificateInfo::from_pem(&ca).map(|info| format_time(info.not_after));
        let usage = if id == trust.signer { "signs" } else { "trusted" };
        rows.push(vec![id, expires.unwrap_or_default(), usage.to_owned()]);
    }
    print::text(&table::render(&rows))?;
    let rotation = match progress.phase {
        CaPhase::Stable => "none in progress",
        CaPhase::Trusting => "interrupted; resume it with `quorate ca rotate`",
        CaPhase::Issuing => "both CAs are trusted; finish it with `quorate ca finish`",
        CaPhase::Serving | CaPhase::Retiring => "interrupted; resume it with `quorate ca finish`",
    };
    print::line(&format!("\nRotation: {rotation}"))?;
    for problem in progress.unreachable.iter().chain(&progress.pending) {
        print::line(problem)?;
    }
    if progress.phase != CaPhase::Stable {
        let users = masters.users_to_reissue().await?;
        for (label, names) in [
            ("Nodes without a new certificate", &progress.old_nodes),
            ("Users without a new certificate", &users),
            ("Connected with an old certificate", &progress.old_clients),
        ] {
            let names = if names.is_empty() { "none".to_owned() } else { join_names(names) };
            print::line(&format!("{label}: {names}"))?;
        }
    }
    Ok(())
}

async fn rotate(masters: &Masters) -> Result<()> {
    let progress = masters.progress().await?;
    progress.require_all_masters()?;
    let (mut phase, certificate) = if progress.phase == CaPhase::Stable {
        (CaPhase::Trusting, start(masters, &progress).await?)
    } else {
        print::line("resuming the rotation in progress")?;
        (progress.phase, masters.share_next_ca(&progress).await?)
    };
    if phase == CaPhase::Trusting {
        masters.complete(phase).await?;
        print::line("all masters trust the new CA")?;
        phase = masters.advance(CaPhase::Issuing, &certificate).await?;
    }
    masters.complete(phase).await?;
    print::line("the new CA issues certificates, and a new key signs service account tokens")?;
    let progress = masters.wait_for_nodes(ROTATE_NODE_TIMEOUT).await?;
    if progress.old_nodes.is_empty() {
        print::line("all nodes have new certificates")?;
    }
    for obstacle in progress.obstacles() {
        eprintln!("Warning: {obstacle}");
    }
    print::line(NEXT_STEPS)?;
    let users = masters.users_to_reissue().await?;
    if !users.is_empty() {
        print::line(&format!("Users to renew: {}", join_names(&users)))?;
    }
    Ok(())
}

/// Creates the next CA, gives it to every master, and returns its certificate.
async fn start(masters: &Masters, progress: &Progress) -> Result<String> {
    let authority = CertificateAuthority::new()
        .map_err(|error| CliError::local(format!("cannot create a CA: {error}")))?;
    let next = v1::NextCa { certificate: authority.certificate().to_owned(), key: authority.key() };
    masters.install(&progress.without_key, &next).await?;
    masters.advance(CaPhase::Trusting, &next.certificate).await?;
    print::line(&format!("created CA {}", fingerprint(&next.certificate).unwrap_or_default()))?;
    Ok(next.certificate)
}

async fn finish(masters: &Masters, force: bool) -> Result<()> {
    let progress = masters.progress().await?;
    let mut phase = progress.phase;
    match phase {
        CaPhase::Stable => return print::line("no CA rotation is in progress"),
        CaPhase::Trusting => {
            return Err(CliError::local(
                "the new CA has issued nothing yet: run `quorate ca rotate` first",
            ));
        }
        _ => progress.require_all_masters()?,
    }
    let certificate = masters.share_next_ca(&progress).await?;
    if phase == CaPhase::Issuing {
        masters.complete(phase).await?;
        let obstacles = masters.wait_for_nodes(FINISH_NODE_TIMEOUT).await?.obstacles();
        if !force && !obstacles.is_empty() {
            return Err(CliError::local(format!(
                "{}\n  Fix that and try again, or pass --force. A node without a new certificate \
                 then has to be deleted and join again.",
                obstacles.join("\n  ")
            )));
        }
        for obstacle in obstacles {
            eprintln!("Warning: finishing although {obstacle}");
        }
        phase = masters.advance(CaPhase::Serving, &certificate).await?;
    }
    if phase == CaPhase::Serving {
        masters.complete(phase).await?;
        print::line("all masters serve with certificates of the new CA")?;
        tokio::time::sleep(RECONNECT_TIME).await;
        phase = masters.advance(CaPhase::Retiring, &certificate).await?;
    }
    masters.complete(phase).await?;
    masters.advance(CaPhase::Stable, &certificate).await?;
    print::line(
        "rotation finished: the old CA, the old service account key and all join tokens are no \
         longer accepted",
    )?;
    let users = masters.users_to_reissue().await?;
    if !users.is_empty() {
        let users = join_names(&users);
        eprintln!("Warning: these users have no access until `quorate user add`: {users}");
    }
    Ok(())
}
