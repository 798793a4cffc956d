//! The `exec` and `attach` commands: run a command in a container, or attach to its main process.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use quorate_client::v1::{AttachOptions, ExecOptions};
use quorate_objects::duration;

use crate::context::Context;
use crate::error::{CliError, Result};
use crate::terminal::{self, StreamOptions};
use crate::{json, pods};

/// Which container, and how our side is joined to it.
#[derive(Args, Debug)]
pub struct Target {
    /// Pod or workload, for example POD, pod/NAME or deploy/NAME
    #[arg(value_name = "POD|TYPE/NAME")]
    what: String,
    /// Container name [default: the pod's default container]
    #[arg(long, short)]
    container: Option<String>,
    /// Pass standard input to the container
    #[arg(long, short = 'i')]
    stdin: bool,
    /// Allocate a TTY
    #[arg(long, short = 't')]
    tty: bool,
    /// Print only the container's output
    #[arg(long, short)]
    quiet: bool,
    /// How long to wait for the container to start
    #[arg(long, value_parser = duration::parse, default_value = "60s")]
    pod_running_timeout: Duration,
}

/// Arguments of `quorate exec`.
#[derive(Args, Debug)]
pub struct Exec {
    #[command(flatten)]
    target: Target,
    /// The command and its arguments, after --
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<String>,
}

/// Arguments of `quorate attach`.
#[derive(Args, Debug)]
pub struct Attach {
    #[command(flatten)]
    target: Target,
}

struct RunningContainer {
    namespace: String,
    pod: String,
    container: String,
    tty: bool,
}

impl Target {
    async fn find(&self, context: &Context) -> Result<RunningContainer> {
        let client = context.client()?;
        let pod = pods::one(context, &client, &self.what).await?;
        let container = pods::container(&pod, self.container.as_deref())?;
        let (namespace, name) = (pod.namespace.clone(), pod.name.clone());
        let timeout = self.pod_running_timeout;
        let pod = pods::wait_started(&client, &namespace, &name, &container, timeout).await?;
        let spec = json::list(&pod.value, "/spec/containers").iter();
        let mut spec = spec.filter(|c| json::text(c, "/name") == container);
        let tty = spec.next().and_then(|c| c.pointer("/tty")?.as_bool()) == Some(true);
        Ok(RunningContainer { namespace, pod: name, container, tty })
    }
}

impl Exec {
    pub async fn run(self, context: &Context) -> Result<ExitCode> {
        let found = self.target.find(context).await?;
        let tty = terminal::tty(self.target.tty, self.target.stdin);
        let (container, command, stdin) = (found.container, self.command, self.target.stdin);
        let options = ExecOptions { container, command, stdin, stdout: true, stderr: !tty, tty };
        let client = context.client()?;
        let stream = client.exec(&found.namespace, &found.pod, options).await?;
        match terminal::join(stream, StreamOptions { stdin, tty }).await? {
            Some(0) => Ok(ExitCode::SUCCESS),
            Some(code) => {
                if !self.target.quiet {
                    eprintln!("command terminated with exit code {code}");
                }
                Ok(ExitCode::from(u8::try_from(code).unwrap_or(1)))
            }
            None => Err(CliError::local("the connection closed before the command exited")),
        }
    }
}

impl Attach {
    pub async fn run(self, context: &Context) -> Result<ExitCode> {
        let RunningContainer { namespace, pod, container, tty } = self.target.find(context).await?;
        let Target { stdin, quiet, .. } = self.target;
        if self.target.tty && !tty && !quiet {
            eprintln!("error: Unable to use a TTY - container {container} did not allocate one");
        }
        let tty = tty && terminal::tty(self.target.tty, stdin);
        let options = AttachOptions { container, stdin, stdout: true, stderr: !tty, tty };
        if stdin && !quiet {
            eprintln!("If you don't see a command prompt, try pressing enter.");
        }
        let client = context.client()?;
        let stream = client.attach(&namespace, &pod, options).await?;
        terminal::join(stream, StreamOptions { stdin, tty }).await?;
        Ok(ExitCode::SUCCESS)
    }
}
