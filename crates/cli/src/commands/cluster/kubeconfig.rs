//! The `kubeconfig` command: prints a kubeconfig for the cluster.

use std::process::ExitCode;

use clap::Args;

use crate::context::Context;
use crate::error::Result;
use crate::local::kubeconfig;
use crate::output::print;

/// Arguments of `quorate kubeconfig`.
#[derive(Args, Debug)]
pub struct Kubeconfig {
    /// Server URL of the default context, instead of the local API load balancer
    #[arg(long, value_name = "URL")]
    server: Option<String>,
}

impl Kubeconfig {
    pub fn run(self, context: &Context) -> Result<ExitCode> {
        let config = kubeconfig::of(&context.cluster()?, self.server.as_deref())?;
        print::text(&print::to_yaml(&config)?)?;
        Ok(ExitCode::SUCCESS)
    }
}
