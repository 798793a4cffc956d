//! The `network` command, and what other commands report about the pod network.

pub mod diagnosis;
pub mod setting;
mod status;
mod switch;

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use quorate_client::{Client, ListOptions};
use quorate_objects::duration;
use quorate_objects::k8s_openapi::api::core::v1::Node;

use crate::context::Context;
use crate::error::Result;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Arguments of `quorate network`.
#[derive(Args, Debug)]
pub struct Network {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Show the result of each node's network check, and whether its traffic is encrypted
    Status {
        /// Output format
        #[arg(long, short)]
        output: Option<Format>,
    },
    /// Encrypt pod traffic between nodes with WireGuard
    ///
    /// Traffic moves only after all nodes have reached each other through WireGuard. If one cannot,
    /// the earlier setting is restored. No pod restarts. If interrupted, run it again.
    Encrypt(Wait),
    /// Stop encrypting pod traffic between nodes
    Decrypt(Wait),
}

#[derive(Args, Debug)]
struct Wait {
    /// How long to wait for the nodes at each step
    #[arg(long, default_value = "1m", value_name = "DURATION", value_parser = duration::parse)]
    timeout: Duration,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    Json,
}

impl Network {
    pub async fn run(self, context: &Context) -> Result<ExitCode> {
        let client = context.client()?;
        match self.action {
            Action::Status { output } => Box::pin(status::show(&client, output.is_some())).await?,
            Action::Encrypt(wait) => Box::pin(switch::encrypt(&client, wait.timeout)).await?,
            Action::Decrypt(wait) => Box::pin(switch::decrypt(&client, wait.timeout)).await?,
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// Lists all nodes. A node's own certificate allows that too.
pub async fn list_nodes(client: &Client) -> Result<Vec<Node>> {
    Ok(Box::pin(client.list_as::<Node>(&ListOptions::default())).await?)
}
