//! The `compose exec` command, and the flags that it shares with `compose run`.

use std::io::{self, IsTerminal as _};
use std::process::ExitCode;

use clap::{ArgAction, Args};
use quorate_cli::context::Context;
use quorate_cli::error::{CliError, Result};
use quorate_cli::json::{condition, text};
use quorate_cli::terminal::{self, StreamOptions};
use quorate_client::Object;
use quorate_client::v1::ExecOptions;
use quorate_release::stopped::is_stopped;

use super::claims::is_lost;
use super::deployed::{
    Deployed, check_services, is_terminating, is_workload, pods_of, service_name,
};
use super::project::{ProjectArgs, Variable};

/// The process that `exec` and `run` start, and its standard streams.
#[derive(Args, Debug)]
pub struct Process {
    /// Set an environment variable; without a value, take that of the local variable
    #[arg(long, short, value_name = "NAME[=VALUE]", value_parser = Variable::parse)]
    pub env: Vec<Variable>,
    /// Working directory in the container
    #[arg(long, short, value_name = "DIR")]
    pub workdir: Option<String>,
    /// Do not allocate a TTY [default: one is allocated if input and output are a terminal]
    #[arg(long, short = 'T', alias = "no-TTY")]
    no_tty: bool,
    /// Accepted as in `docker run -it`; it asks for the default.
    #[arg(long = "tty", short = 't', hide = true, conflicts_with = "no_tty")]
    _tty: bool,
    /// Pass standard input to the command
    #[arg(long, short, default_value_t = true, action = ArgAction::Set, num_args = 0..=1,
          default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    interactive: bool,
    /// The service, and the command with its arguments; flags after the service are the command's
    #[arg(required = true, trailing_var_arg = true, num_args = 1.., value_names = ["SERVICE", "COMMAND"])]
    words: Vec<String>,
}

impl Process {
    /// The service, as a list of one name.
    pub fn service(&self) -> &[String] {
        self.words.get(..1).unwrap_or_default()
    }

    pub fn command(&self) -> &[String] {
        match &self.words[..] {
            [_, separator, rest @ ..] if separator == "--" => rest,
            words => words.get(1..).unwrap_or_default(),
        }
    }

    pub fn streams(&self) -> StreamOptions {
        let is_terminal = io::stdin().is_terminal() && io::stdout().is_terminal();
        StreamOptions { stdin: self.interactive, tty: is_terminal && !self.no_tty }
    }
}

/// Fails for the first of Docker Compose's flags that is given but cannot be honoured.
pub fn refuse(flags: &[(bool, &str, &str)]) -> Result<()> {
    match flags.iter().find(|(is_given, ..)| *is_given) {
        Some((_, flag, remedy)) => {
            Err(CliError::local(format!("{flag} is not supported; {remedy}")))
        }
        None => Ok(()),
    }
}

pub fn exit_code(code: i64) -> ExitCode {
    ExitCode::from(u8::try_from(code).unwrap_or(1))
}

/// Arguments of `quorate compose exec`.
#[derive(Args, Debug)]
pub struct Exec {
    /// Which running replica to use, from 1 for the oldest [default: the oldest healthy one]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    index: Option<u16>,
    #[arg(long, short, hide = true)]
    detach: bool,
    #[arg(long, hide = true)]
    privileged: bool,
    #[arg(long, short, hide = true)]
    user: Option<String>,
    #[command(flatten)]
    process: Process,
}

impl Exec {
    pub async fn run(self, context: &Context, args: &ProjectArgs) -> Result<ExitCode> {
        refuse(&[
            (self.detach, "--detach", "use `quorate compose run -d`"),
            (self.privileged, "--privileged", "use `quorate compose run --cap-add`"),
            (
                self.user.is_some(),
                "--user",
                "use `quorate compose run --user`, or `su` in the command",
            ),
        ])?;
        let command = self.command()?;
        let deployed = Deployed::new(context, &args.name()?)?;
        let objects = deployed.list(&["Deployment", "DaemonSet", "Job", "Pod"]).await?;
        if !objects.iter().any(is_workload) {
            deployed.report_absence().await;
            return Err(CliError::Reported);
        }
        check_services(&objects, self.process.service())?;
        let pod = self.choose(&objects)?;
        let streams = self.process.streams();
        let options = ExecOptions {
            container: text(&pod.value, "/spec/containers/0/name").to_owned(),
            command,
            stdin: streams.stdin,
            stdout: true,
            stderr: !streams.tty,
            tty: streams.tty,
        };
        let stream = deployed.client.exec(&pod.namespace, &pod.name, options).await?;
        match terminal::join(stream, streams).await? {
            Some(code) => Ok(exit_code(code.into())),
            None => Err(CliError::local("the connection closed before the command exited")),
        }
    }

    /// The API's exec has no environment and no directory, so the image's `env` and `sh` set them.
    fn command(&self) -> Result<Vec<String>> {
        let Process { env, workdir, .. } = &self.process;
        if self.process.command().is_empty() {
            return Err(CliError::local("name a command after the service, such as `sh`"));
        }
        let mut words = Vec::new();
        if let Some(directory) = workdir {
            words.extend(["sh", "-c", r#"cd -- "$0" && exec "$@""#, directory].map(str::to_owned));
        }
        let assignment = |one: &Variable| Some(format!("{}={}", one.name, one.value.as_ref()?));
        let assignments: Vec<String> = env.iter().filter_map(assignment).collect();
        if !assignments.is_empty() {
            words.extend(["env", "--"].map(str::to_owned));
            words.extend(assignments);
        }
        words.extend_from_slice(self.process.command());
        Ok(words)
    }

    fn choose<'a>(&self, objects: &'a [Object]) -> Result<&'a Object> {
        let mut pods = pods_of(objects, self.process.service());
        pods.retain(|pod| {
            let running = pod.value.pointer("/status/containerStatuses/0/state/running");
            running.is_some() && !is_terminating(pod) && !is_lost(pod)
        });
        pods.sort_by_key(|&pod| (text(&pod.value, "/metadata/creationTimestamp"), &pod.name));
        let chosen = match self.index {
            Some(index) => pods.get(usize::from(index) - 1),
            None => pods.iter().min_by_key(|pod| !condition(&pod.value, "Ready")),
        };
        chosen.copied().ok_or_else(|| {
            let name = self.process.service().concat();
            let is_it = |one: &Object| is_stopped(&one.value) && service_name(one) == name;
            CliError::local(match pods.len() {
                0 if objects.iter().any(is_it) => {
                    format!("service {name} is stopped; run `quorate compose start {name}`")
                }
                0 => format!("service {name} is not running; see `quorate compose ps -a {name}`"),
                count => format!("--index: the running replicas of {name} are 1 to {count}"),
            })
        })
    }
}
