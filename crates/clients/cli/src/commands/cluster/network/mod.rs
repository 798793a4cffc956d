//! The `network` command.

pub mod setting;
mod status;

use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_client::{Client, ListOptions};
use quorate_objects::duration;
use quorate_objects::k8s_openapi::api::core::v1::Node;
use quorate_objects::own::operation::{CLUSTER_NAMESPACE, Work};

use crate::context::Context;
use crate::error::{CliError, Result};
use crate::operation;
use crate::output::JsonFormat;

/// The subcommands of `quorate network`.
#[derive(Subcommand, Debug)]
pub enum Network {
    /// Show the result of each node's network check, and whether its traffic is encrypted
    Status {
        /// Output format
        #[arg(long, short)]
        output: Option<JsonFormat>,
    },
    /// Encrypt pod traffic between nodes with WireGuard
    ///
    /// Traffic moves only after all nodes have reached each other through WireGuard. If one cannot,
    /// the earlier setting is restored. No pod restarts.
    Encrypt(Wait),
    /// Stop encrypting pod traffic between nodes
    Decrypt(Wait),
}

#[derive(Args, Debug)]
pub struct Wait {
    /// How long to wait for the nodes at each step
    #[arg(long, default_value = "1m", value_name = "DURATION", value_parser = duration::parse)]
    timeout: Duration,
}

impl Wait {
    async fn switch(self, client: &Client, encrypt: bool) -> Result<()> {
        let timeout_seconds = operation::seconds(self.timeout);
        let work = if encrypt {
            Work::EncryptNetwork { timeout_seconds }
        } else {
            Work::DecryptNetwork { timeout_seconds }
        };
        let status = operation::attempt(client, CLUSTER_NAMESPACE, work).await?;
        let state = match status.previous.as_deref() {
            None => String::new(),
            Some("wireguard") => "\nEncryption stays on.".to_owned(),
            Some(earlier) => {
                format!("\nThe setting is {earlier:?} again: traffic is not encrypted.")
            }
        };
        status.error.map_or(Ok(()), |why| Err(CliError::local(why + &state)))
    }
}

impl Network {
    pub async fn run(self, context: &Context) -> Result<()> {
        let client = context.client()?;
        match self {
            Self::Status { output } => Box::pin(status::show(&client, output.is_some())).await,
            Self::Encrypt(wait) => Box::pin(wait.switch(&client, true)).await,
            Self::Decrypt(wait) => Box::pin(wait.switch(&client, false)).await,
        }
    }
}

/// Lists all nodes. A node's own certificate allows that too.
pub async fn list_nodes(client: &Client) -> Result<Vec<Node>> {
    Ok(Box::pin(client.list_as::<Node>(&ListOptions::default())).await?)
}
