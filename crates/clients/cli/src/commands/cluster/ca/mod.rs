//! The `ca` command: shows the cluster's CAs, and rotates them in two steps between which the old
//! and the new one are both trusted.

mod masters;

use clap::Subcommand;
use jiff::Timestamp;
use quorate_client::CaProgress;
use quorate_client::v1::CaPhase;
use quorate_objects::own::operation::{CLUSTER_NAMESPACE, Work};
use quorate_objects::time;
use quorate_pki::{CertificateInfo, fingerprint, split_bundle};

use self::masters::Masters;
use crate::context::Context;
use crate::error::Result;
use crate::operation;
use crate::output::{print, table};

/// The directory beside cluster.json that holds the CLI's certificates.
pub(super) const PKI: &str = "pki";
/// Name of the CLI's certificate.
pub(super) const ADMIN: &str = "admin";

const NEXT_STEPS: &str = "\
Both CAs are trusted now. Before you run `quorate ca finish`:
  - renew each user with `quorate user add`, and each copy of `quorate kubeconfig`
  - copy ca.crt, monitoring.crt and monitoring.key from a master to Prometheus again
  - run `quorate ca rotate` on every other workstation that has a copy of admin.crt
  - copy the tokens of service account token Secrets again where they are used outside the cluster
  - restart the pods that read their service account's ca.crt only at startup";

/// The subcommands of `quorate ca`.
#[derive(Subcommand, Debug)]
pub enum Ca {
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
    pub async fn run(self, context: &Context) -> Result<()> {
        let masters = Masters::new(context)?;
        match self {
            Self::Status => Box::pin(status(&masters)).await,
            Self::Rotate => Box::pin(rotate(&masters)).await,
            Self::Finish { force } => Box::pin(finish(&masters, force)).await,
        }
    }
}

/// Unix seconds in RFC 3339.
pub(super) fn format_time(seconds: i64) -> String {
    time::format(Timestamp::from_second(seconds).unwrap_or(Timestamp::MAX))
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
        CaPhase::Trusting => "starting; `quorate ca rotate` follows or resumes it",
        CaPhase::Issuing => "both CAs are trusted; finish it with `quorate ca finish`",
        CaPhase::Serving | CaPhase::Retiring => {
            "finishing; `quorate ca finish` follows or resumes it"
        }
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
            let names =
                if names.is_empty() { "none".to_owned() } else { CaProgress::join_names(names) };
            print::line(&format!("{label}: {names}"))?;
        }
    }
    Ok(())
}

async fn rotate(masters: &Masters) -> Result<()> {
    operation::run(&masters.any()?, CLUSTER_NAMESPACE, Work::RotateCA).await?;
    masters.follow().await?;
    print::line(NEXT_STEPS)?;
    let users = masters.users_to_reissue().await?;
    if !users.is_empty() {
        print::line(&format!("Users to renew: {}", CaProgress::join_names(&users)))?;
    }
    Ok(())
}

async fn finish(masters: &Masters, force: bool) -> Result<()> {
    // The masters are about to refuse the old certificate.
    masters.follow().await?;
    let work = Work::FinishCARotation { force: Some(force) };
    operation::run(&masters.any()?, CLUSTER_NAMESPACE, work).await?;
    masters.follow().await?;
    let users = masters.users_to_reissue().await?;
    if !users.is_empty() {
        let users = CaProgress::join_names(&users);
        eprintln!("Warning: these users have no access until `quorate user add`: {users}");
    }
    Ok(())
}
