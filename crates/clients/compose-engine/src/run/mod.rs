//! The `compose run` command: a one-off pod with a service's settings.
//!
//! The flags change the service in the loaded project, so they are checked and translated as the
//! file's keys are. The service's own workload is never written.

mod pod;
mod session;

use std::process::ExitCode;

use clap::Args;
use quorate_cli::context::Context;
use quorate_cli::error::{CliError, Result};
use quorate_cli::output::print;
use quorate_compose::model::Service;
use quorate_compose::translate::spec_of;
use quorate_compose::{Project, split_command};
use quorate_objects::own::release::{Action, Goal};

use self::pod::OneOff;
use self::session::{Interrupts, Session};
use super::deployed::{Deployed, WORKLOAD_KINDS, service_name};
use super::exec::{Process, refuse};
use super::project::ProjectArgs;
use super::releases::{self, history};
use super::up::{Choices, Data, ImageFlags, Plan, Policy, Request, WaitTimeout};

/// Arguments of `quorate compose run`.
#[derive(Args, Debug)]
pub struct Run {
    /// Print the pod's name and return once its container has started
    #[arg(long, short)]
    detach: bool,
    /// Delete the pod when the command exits [default: it stays until `down`]
    #[arg(long)]
    rm: bool,
    /// Name of the pod [default: SERVICE-run-RANDOM]
    #[arg(long)]
    name: Option<String>,
    /// Replace the image's entrypoint
    #[arg(long, value_name = "COMMAND")]
    entrypoint: Option<String>,
    /// Run as this user, by name or number
    #[arg(long, short, value_name = "USER[:GROUP]")]
    user: Option<String>,
    /// Add a label to the pod
    #[arg(long, short, value_name = "KEY=VALUE")]
    label: Vec<String>,
    /// Add a Linux capability
    #[arg(long, value_name = "NAME")]
    cap_add: Vec<String>,
    /// Drop a Linux capability
    #[arg(long, value_name = "NAME")]
    cap_drop: Vec<String>,
    /// Do not start or wait for the service's dependencies
    #[arg(long)]
    no_deps: bool,
    #[command(flatten)]
    images: ImageFlags,
    #[command(flatten)]
    timeout: WaitTimeout,
    #[command(flatten)]
    unsupported: Unsupported,
    #[command(flatten)]
    process: Process,
}

/// Docker Compose's flags that are refused with a remedy.
#[derive(Args, Debug)]
struct Unsupported {
    #[arg(long, short, hide = true)]
    publish: Vec<String>,
    #[arg(long, short = 'P', hide = true)]
    service_ports: bool,
    #[arg(long, hide = true)]
    use_aliases: bool,
    #[arg(long, short, hide = true)]
    volume: Vec<String>,
    #[arg(long, hide = true)]
    env_from_file: Vec<String>,
    #[arg(long, hide = true)]
    remove_orphans: bool,
}

impl Unsupported {
    fn check(&self) -> Result<()> {
        let forward = "name the pod with --name, and use `quorate port-forward`";
        let publish = format!("{forward}. A project's name goes before `run`");
        refuse(&[
            (!self.publish.is_empty(), "--publish", &publish),
            (self.service_ports, "--service-ports", forward),
            (self.use_aliases, "--use-aliases", "a one-off pod gets none of the service's traffic"),
            (
                !self.volume.is_empty(),
                "--volume",
                "the pod may run on another machine, so redirect its input or output, or add the \
                 volume to the file",
            ),
            (!self.env_from_file.is_empty(), "--env-from-file", "use -e, or env_file in the file"),
            (self.remove_orphans, "--remove-orphans", "use `quorate compose up --remove-orphans`"),
        ])
    }
}

impl Run {
    pub async fn run(self, context: &Context, args: &ProjectArgs) -> Result<ExitCode> {
        self.unsupported.check()?;
        let name = self.process.service().concat();
        let mut project = args.load(self.process.service())?;
        let deployed = Deployed::new(context, &project.name)?;
        let args = &Box::pin(crate::up::keep_directories(&deployed, args, &mut project)).await?;
        let unknown = || CliError::local(format!("no such service: {name}"));
        self.customise(project.services.get_mut(&name).ok_or_else(unknown)?)?;
        if let Some(pod) = &self.name
            && deployed.get("Pod", pod).await?.is_some()
        {
            return Err(CliError::local(format!("the pod {pod} exists; choose another --name")));
        }
        let plan = Box::pin(self.prepare(context, args, &project, &deployed)).await?;
        let workload = plan.select(self.process.service()).pop().ok_or_else(unknown)?;
        let streams = (!self.detach).then(|| self.process.streams());
        let one_off = OneOff::new(&plan.application, workload, self.name.as_deref(), streams);

        let mut interrupts = Interrupts::catch()?;
        let pod = one_off.create(&deployed).await?;
        let session = Session { deployed: &deployed, pod: &pod, timeout: self.timeout.get() };
        if let Some(streams) = streams {
            return Box::pin(session.run(streams, self.rm, &mut interrupts)).await;
        }
        if self.rm {
            eprintln!("warning: --rm has no effect with --detach; `down` deletes the pod");
        }
        if let Some(code) = Box::pin(session.detach(&mut interrupts)).await? {
            return Ok(code);
        }
        print::line(&pod.name).map(|()| ExitCode::SUCCESS)
    }

    fn customise(&self, service: &mut Service) -> Result<()> {
        let command = self.process.command();
        if let Some(text) = &self.entrypoint {
            let invalid = |problem| CliError::local(format!("--entrypoint is invalid: {problem}"));
            let words = split_command(text).map_err(invalid)?;
            if words.is_empty() && command.is_empty() {
                return Err(invalid("it is empty, and no command follows the service"));
            }
            (service.entrypoint, service.command) = (Some(words), None);
        }
        if !command.is_empty() {
            service.command = Some(command.to_vec());
        }
        self.process.env.iter().for_each(|variable| variable.apply(&mut service.environment));
        service.working_dir = self.process.workdir.clone().or(service.working_dir.take());
        service.user = self.user.clone().or(service.user.take());
        for label in &self.label {
            let (key, value) = label.split_once('=').unwrap_or((label, ""));
            service.labels.insert(key.to_owned(), value.to_owned());
        }
        for name in self.cap_add.iter().map(|name| capability(name)) {
            service.cap_drop.retain(|other| *other != name);
            service.cap_add.push(name);
        }
        for name in self.cap_drop.iter().map(|name| capability(name)) {
            service.cap_add.retain(|other| *other != name);
            service.cap_drop.push(name);
        }
        // A service without replicas is often there only for `run`, and its image is needed now.
        service.deploy.replicas = service.deploy.replicas.filter(|replicas| *replicas > 0);
        Ok(())
    }

    /// Readies the service's image and volumes, and waits for its dependencies. Those that are
    /// deployed are started if they are stopped, but not updated.
    async fn prepare<'a>(
        &self,
        context: &Context,
        args: &ProjectArgs,
        project: &Project,
        deployed: &'a Deployed,
    ) -> Result<Plan<'a>> {
        let target = self.process.service();
        let involved = if self.no_deps { target } else { &project.selected };
        history::wait_until_idle(deployed).await?;
        let stored = deployed.list(&WORKLOAD_KINDS).await?;
        let is_new = |name: &String| !stored.iter().any(|one| service_name(one) == name);
        let written: Vec<String> =
            involved.iter().filter(|one| is_new(one) || target.contains(one)).cloned().collect();
        let choices = Choices { one_off: target, ..Choices::default() };
        let request = Request {
            choices: &choices,
            services: &written,
            recreated: &[],
            images: self.images,
            default_policy: Policy::Missing,
            timeout: self.timeout.get(),
            // Otherwise `up` has printed them, unless they are about a label of this command.
            prints_warnings: written.iter().any(is_new) || !self.label.is_empty(),
            prints_objects: false,
        };
        let plan = Box::pin(Plan::make(context, args, project, deployed, &request)).await?;
        let Plan { changes, application, existing, state } = &plan;
        let selected = plan.select(&written);
        let data = Data::new(deployed, application, &selected, state);
        Box::pin(data.secure(project, existing, &choices)).await?;
        changes.write_files(&selected).await?;
        let mut spec = spec_of(project, application, &plan.select(involved));
        (spec.goal, spec.timeout_seconds) = (Goal::Applied, Some(self.timeout.seconds()));
        for service in &mut spec.services {
            service.action = match &service.name {
                name if target.contains(name) => Action::None,
                name if is_new(name) => Action::Update,
                _ => Action::Start,
            };
        }
        Box::pin(releases::start(deployed, &spec)).await?;
        Ok(plan)
    }
}

fn capability(name: &str) -> String {
    name.to_ascii_uppercase().trim_start_matches("CAP_").to_owned()
}
