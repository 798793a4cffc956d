//! `volume accept-loss`: lets pods start on a volume that is missing or stale.

use std::io::IsTerminal as _;
use std::time::Duration;

use clap::Args;
use quorate_objects::volume_identity::{ACCEPT_LOSS, Loss, annotation};

use super::claim_name::parse_claim;
use super::request::Claim;
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::output::print;
use crate::terminal;

const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Args, Debug)]
pub struct AcceptLoss {
    /// Name of the PVC
    #[arg(value_name = "PVC", value_parser = parse_claim)]
    claim: String,
    /// Do not ask
    #[arg(long, short)]
    yes: bool,
}

impl AcceptLoss {
    pub async fn run(self, context: &Context) -> Result<()> {
        let (client, name) = (context.client()?, self.claim.as_str());
        let claim = Claim { client: &client, namespace: context.namespace(), name };
        let Some(loss) = Loss::of_claim(&claim.get().await?) else {
            return Err(CliError::local(format!(
                "no node has reported a loss of PVC {name}; see `quorate status`"
            )));
        };
        eprintln!(
            "PVC {name}: {loss}. Its pods will start on what is there, which may be nothing."
        );
        let is_confirmed = self.yes
            || (std::io::stdin().is_terminal() && terminal::confirm("Accept the loss?").await);
        if !is_confirmed {
            return Err(CliError::local("nothing was changed; to accept the loss, add --yes"));
        }
        claim.annotate(ACCEPT_LOSS, &loss.id).await?;
        let served = tokio::time::timeout(TIMEOUT, Box::pin(remaining_loss(claim))).await;
        let late = |_| CliError::local("timed out; the request stays until the leader serves it");
        match served.map_err(late)?? {
            Some(other) => Err(CliError::local(format!(
                "PVC {name} has changed meanwhile: {other}; run the command again to accept that"
            ))),
            None => print::line(&format!("Accepted the loss of {name}; its backups are kept")),
        }
    }
}

/// The PVC's loss once the leader has served the request.
async fn remaining_loss(claim: Claim<'_>) -> Result<Option<Loss>> {
    loop {
        let found = claim.get().await?;
        if annotation(&found.metadata, ACCEPT_LOSS).is_none() {
            return Ok(Loss::of_claim(&found));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
