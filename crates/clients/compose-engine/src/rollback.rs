//! The `compose rollback` command: deploys an earlier release again, as a new one. It needs neither
//! that release's files nor Docker, and writes no PVC.

use std::collections::BTreeSet;

use clap::{Args, value_parser};
use quorate_cli::context::Context;
use quorate_cli::error::{CliError, Result};
use quorate_cli::output::print;
use quorate_objects::own::operation::Phase;
use quorate_objects::own::release::{Contents, Goal, Release, Service, Spec};
use quorate_release::{capture, claims, diff, rollback_spec};
use serde_json::Value;

use crate::deployed::{Deployed, VOLUME, is_terminating};
use crate::project::ProjectArgs;
use crate::releases::history::{History, contents, in_progress, progress_of, wait_until_idle};
use crate::releases::{self, preview};
use crate::up::settled::check_settled;
use crate::up::{WaitTimeout, hosts};

/// Arguments of `quorate compose rollback`.
#[derive(Args, Debug)]
pub struct Rollback {
    /// The release to return to [default: the last successful one that differs from what runs]
    #[arg(value_parser = value_parser!(u32).range(1..))]
    number: Option<u32>,
    /// Return once the containers have started, without waiting until they are healthy
    #[arg(long, short)]
    detach: bool,
    /// Print what would change and restart, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    timeout: WaitTimeout,
}

impl Rollback {
    pub async fn run(self, context: &Context, args: &ProjectArgs) -> Result<()> {
        let deployed = Deployed::new(context, &args.name()?)?;
        let mut history = History::read(&deployed).await?;
        // A failed deploy suggests this command before it has ended.
        let mixed = history.unfinished().filter(|one| !progress_of(one).held.is_empty());
        if let Some(failed) = self.number.and(mixed).map(|one| one.status.number) {
            history = wait_until_idle(&deployed).await?;
            check_is_newest(&history, failed)?;
        }
        let live = releases::live(&deployed).await?;
        let running = capture(&live);
        let target = choose(&history, self.number, &running)?;
        let (number, wanted) = (target.status.number, contents(target));
        let (mut spec, one_offs) = rollback_spec(&deployed.project, &wanted, &running);
        spec.goal = if self.detach { Goal::Started } else { Goal::Healthy };
        spec.timeout_seconds = Some(self.timeout.seconds());
        spec.commit.clone_from(&target.spec.commit);
        spec.rollback_to = Some(number);
        Box::pin(check(&deployed, &spec, number)).await?;

        let verb = if self.dry_run { "Would roll" } else { "Rolling" };
        eprintln!("{verb} back to release {number}. Data stays as it is.");
        if !one_offs.is_empty() {
            eprintln!("warning: these one-off services are not undone: {}", one_offs.join(", "));
        }
        for claim in claims_of(&running.services).difference(&claims_of(&wanted.services)) {
            eprintln!(
                "warning: [DATA] release {number} does not use the PVC {claim}, which is kept"
            );
        }
        if self.dry_run {
            let differences = diff(&spec, &live);
            preview::validate(&deployed, &spec, &differences).await?;
            return print::text(&preview::summary(&differences));
        }
        Box::pin(releases::deploy(&deployed, &spec)).await
    }
}

/// A deploy that was queued behind the failed one may have repaired it.
fn check_is_newest(history: &History, failed: u32) -> Result<()> {
    match history.releases.iter().rfind(|one| one.status.number > failed) {
        Some(newer) => Err(CliError::local(format!(
            "release {} by {} has followed the failed one, so nothing was rolled back; see \
             `quorate compose history`, and repeat the command to go back anyway",
            newer.status.number, newer.status.user
        ))),
        None => Ok(()),
    }
}

fn choose<'a>(
    history: &'a History,
    number: Option<u32>,
    running: &Contents,
) -> Result<&'a Release> {
    // Its outcome decides which release is the previous one.
    if let Some(other) = history.unfinished() {
        return Err(CliError::local(format!("cannot roll back during {}", in_progress(other))));
    }
    let Some(number) = number else {
        return history.previous(running).ok_or_else(|| {
            CliError::local(
                "there is no earlier release to return to; see `quorate compose history`",
            )
        });
    };
    let target = history.numbered(number)?;
    if target.status.phase != Phase::Succeeded {
        return Err(CliError::local(format!(
            "release {number} did not succeed; choose another from `quorate compose history`"
        )));
    }
    Ok(target)
}

fn claims_of(services: &[Service]) -> BTreeSet<&str> {
    services.iter().flat_map(|one| claims(&one.workload)).collect()
}

/// Checks, before any pod stops, that what the release needs still exists, and that nobody else has
/// taken its host names.
async fn check(deployed: &Deployed, spec: &Spec, number: u32) -> Result<()> {
    let (volumes, pods) = (deployed.list_all(VOLUME).await?, deployed.list(&["Pod"]).await?);
    let mut needed = Vec::from_iter(claims_of(&spec.services).into_iter().map(|one| (VOLUME, one)));
    let mut objects: Vec<&Value> = Vec::new();
    for service in &spec.services {
        check_settled(&service.workload, &volumes, &pods)?;
        needed.extend(service.files.iter().map(|file| (file.kind.as_str(), file.name.as_str())));
        objects.extend(&service.supporting);
    }
    for (kind, name) in needed {
        if deployed.get(kind, name).await?.is_none_or(|found| is_terminating(&found)) {
            return Err(CliError::local(format!(
                "release {number} needs the {kind} {name}, which was deleted; restore it, or run \
                 `quorate compose up` with that release's files"
            )));
        }
    }
    hosts::check(deployed, &objects).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::release;

    #[test]
    fn only_a_successful_release_of_an_idle_project_is_a_target() {
        let refusal = |second, number| {
            let file = "services: {web: {image: a}}";
            let history =
                History::new(vec![release(1, Phase::Succeeded, file), release(2, second, file)]);
            choose(&history, number, &contents(&history.releases[0])).unwrap_err().message()
        };
        assert!(refusal(Phase::Failed, Some(2)).contains("did not succeed"));
        assert!(refusal(Phase::Failed, Some(3)).contains("no release 3"));
        assert!(refusal(Phase::Succeeded, None).contains("no earlier release"));
        assert!(refusal(Phase::Running, Some(1)).contains("during a deploy"));
    }

    #[test]
    fn a_deploy_that_ran_during_the_wait_is_not_undone() {
        let file = "services: {web: {image: a}}";
        let mut history = History::new(vec![release(2, Phase::Failed, file)]);
        check_is_newest(&history, 2).unwrap();
        history.releases.push(release(3, Phase::Succeeded, file));
        assert!(check_is_newest(&history, 2).unwrap_err().message().contains("release 3 by"));
    }
}
