//! A project's stored releases: which one runs, and which one a rollback returns to.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_cli::context::list_all;
use quorate_cli::error::{CliError, Result};
use quorate_client::{Client, ListOptions, Object};
use quorate_objects::own::operation::Phase;
use quorate_objects::own::release::{Contents, KIND, Release, Service};
use quorate_release::Progress;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::deployed::{Deployed, VOLUME, reference};

/// How long a command waits for other deploys.
pub const QUEUE_TIMEOUT: Duration = Duration::from_secs(15 * 60);
const QUEUE_INTERVAL: Duration = Duration::from_secs(1);

/// Whether the user's role does not cover releases. Only the message tells that from a refusal by a
/// policy or a limit, which must stop the deploy.
pub fn is_not_allowed(error: &CliError) -> bool {
    error.is("Forbidden") && error.message().contains(r#"resource "releases" in API group"#)
}

/// The releases that match a field selector. An empty namespace stands for all.
pub async fn list(client: &Client, namespace: &str, fields: &str) -> Result<Vec<Release>> {
    let options = ListOptions {
        namespace: namespace.to_owned(),
        fields: fields.to_owned(),
        limit: 50,
        ..ListOptions::default()
    };
    let (_, objects) = Box::pin(list_all(client, &KIND, options)).await?;
    objects.iter().map(|object| Ok(object.typed::<Release>()?)).collect()
}

/// Oldest first; those without a number come last.
#[derive(Debug, Default)]
pub struct History {
    pub releases: Vec<Release>,
}

impl History {
    pub fn new(mut releases: Vec<Release>) -> Self {
        releases.sort_by_key(|one| (one.status.number == 0, one.status.number));
        Self { releases }
    }

    pub async fn read(deployed: &Deployed) -> Result<Self> {
        let fields = format!("spec.project={}", deployed.project);
        list(&deployed.client, &deployed.namespace, &fields).await.map(Self::new)
    }

    /// The one that is being applied, or else one that waits.
    pub fn unfinished(&self) -> Option<&Release> {
        self.releases.iter().find(|one| !one.status.phase.is_finished())
    }

    /// Newest first.
    pub fn succeeded(&self) -> impl Iterator<Item = &Release> {
        self.releases.iter().rev().filter(|one| one.status.phase == Phase::Succeeded)
    }

    /// The last successful release, unless a failed or unrecorded deploy has changed its services.
    pub fn current(&self, running: &Contents) -> Option<&Release> {
        self.succeeded().next().filter(|one| templates(&contents(one)) == templates(running))
    }

    /// The last successful release that differs from what runs.
    pub fn previous(&self, running: &Contents) -> Option<&Release> {
        let current = self.current(running).map(contents);
        self.succeeded()
            .find(|one| current.as_ref().is_none_or(|it| specs(it) != specs(&contents(one))))
    }

    pub fn numbered(&self, number: u32) -> Result<&Release> {
        self.releases.iter().find(|one| one.status.number == number).ok_or_else(|| {
            CliError::local(format!("there is no release {number}; see `quorate compose history`"))
        })
    }

    /// Whether a release needs this Secret or ConfigMap.
    pub fn names(&self, object: &Object) -> bool {
        let mut files = self.releases.iter().flat_map(Release::files);
        files.any(|file| file.kind == object.kind && file.name == object.name)
    }

    pub async fn delete(&self, deployed: &Deployed) -> Result<()> {
        for release in &self.releases {
            if let Some(stored) = deployed.get(KIND.kind, release.name()).await? {
                deployed.delete(&stored).await?;
            }
        }
        Ok(())
    }
}

/// Waits until no deploy of the project is in progress. The history is empty if the user may not read it.
pub async fn wait_until_idle(deployed: &Deployed) -> Result<History> {
    let (deadline, mut reported) = (Instant::now() + QUEUE_TIMEOUT, BTreeSet::new());
    loop {
        let history = match History::read(deployed).await {
            Err(error) if is_not_allowed(&error) => History::default(),
            read => read?,
        };
        let Some(what) = history.unfinished().map(in_progress) else { return Ok(history) };
        if Instant::now() >= deadline {
            return Err(CliError::local(format!("timed out waiting for {what}")));
        }
        if reported.insert(what.clone()) {
            eprintln!("waiting for {what}");
        }
        sleep(QUEUE_INTERVAL).await;
    }
}

/// Names an unfinished release, and the command that cancels it.
pub fn in_progress(release: &Release) -> String {
    let (user, namespace) = (&release.status.user, release.namespace());
    match &release.status.operation {
        Some(name) => format!(
            "a deploy by {user}; `quorate delete -n {namespace} operation/{name}` cancels it"
        ),
        None => format!("a deploy by {user}"),
    }
}

/// It is empty before the first round.
pub fn progress_of(release: &Release) -> Progress {
    serde_json::from_value(release.status.progress.clone()).unwrap_or_default()
}

/// The whole project, also for a release of only some services.
pub fn contents(release: &Release) -> Contents {
    let nothing = Contents::default();
    quorate_release::contents(&release.spec, release.status.before.as_ref().unwrap_or(&nothing))
}

/// Jobs are left out of comparisons, because a rollback leaves them alone.
fn lasting(contents: &Contents) -> impl Iterator<Item = &Service> {
    contents.services.iter().filter(|one| one.workload["kind"] != "Job")
}

fn templates(contents: &Contents) -> BTreeMap<&str, &Value> {
    lasting(contents).map(|one| (one.label(), &one.workload["spec"]["template"])).collect()
}

/// What a rollback would apply.
fn specs(contents: &Contents) -> BTreeMap<String, &Value> {
    let own = lasting(contents).flat_map(|one| one.supporting.iter().chain([&one.workload]));
    let applied = own.chain(&contents.shared).filter(|one| one["kind"] != VOLUME);
    applied.map(|one| (reference(one), &one["spec"])).collect()
}

#[cfg(test)]
#[path = "history_test.rs"]
mod tests;
