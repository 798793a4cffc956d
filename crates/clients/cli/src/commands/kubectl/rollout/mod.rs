//! The `rollout` command: status, history, undo, restart, pause and resume of workload rollouts.

pub mod progress;

use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_client::{Client, Object, PatchOptions, PatchType};
use quorate_objects::{Kind, duration, kinds, rollback};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::context::{Context, Selectors, bounded};
use crate::error::{CliError, Result};
use crate::json::{int, list, text};
use crate::object_watch::ObjectWatch;
use crate::output::{print, table};
use crate::resource::{self, reference};
use progress::{Progress, progress};

const REVISION: &str = "deployment.kubernetes.io/revision";
const CAUSE: &str = "kubernetes.io/change-cause";
const RESTARTED_AT: &str = "kubectl.kubernetes.io/restartedAt";
const NO_CAUSE: &str = "<none>";

/// The subcommands of `quorate rollout`.
#[derive(Subcommand, Debug)]
pub enum Rollout {
    /// Show the rollout's progress and wait until it is complete
    Status {
        #[command(flatten)]
        workloads: Workloads,
        /// How long to wait; 0 means 24 hours
        #[arg(long, default_value = "0s", value_parser = duration::parse)]
        timeout: Duration,
        /// Wait until the rollout is complete; --watch=false prints the current status and exits
        #[arg(long, short, default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1,
              default_missing_value = "true", require_equals = true)]
        watch: bool,
    },
    /// List the rollout revisions
    History(Workloads),
    /// Roll back to an earlier revision
    Undo {
        #[command(flatten)]
        workloads: Workloads,
        /// Revision to roll back to; 0 means the previous one
        #[arg(long, default_value_t = 0)]
        to_revision: i64,
    },
    /// Restart all pods with a rolling update
    Restart(Workloads),
    /// Pause a Deployment, so that pod template changes do not start a rollout
    Pause(Workloads),
    /// Resume a paused Deployment
    Resume(Workloads),
}

#[derive(Args, Debug)]
pub struct Workloads {
    /// Workload: deploy/NAME, sts/NAME or ds/NAME
    #[arg(required = true)]
    what: Vec<String>,
}

impl Rollout {
    pub async fn run(self, context: &Context) -> Result<()> {
        let client = context.client()?;
        let (Self::Status { workloads, .. }
        | Self::History(workloads)
        | Self::Undo { workloads, .. }
        | Self::Restart(workloads)
        | Self::Pause(workloads)
        | Self::Resume(workloads)) = &self;
        for target in resource::parse(&workloads.what)? {
            let kind = target.kind;
            if !["Deployment", "StatefulSet", "DaemonSet"].contains(&kind.kind) {
                return Err(CliError::local(format!(
                    "rollout is not supported for a {}, only for deployments, statefulsets and \
                     daemonsets",
                    kind.singular
                )));
            }
            let Some(name) = target.name else {
                return Err(CliError::local("required resource not specified: deploy/NAME"));
            };
            let namespace = context.namespace();
            // Scripts for release 0.3 know the addon as a Deployment.
            let is_addon = *kind == kinds::DEPLOYMENT && resource::is_traefik(namespace, name);
            let (kind, object) = match client.get(kind, namespace, name).await {
                Err(error) if is_addon && error.is_not_found() => {
                    let found = Box::pin(client.get(&kinds::DAEMON_SET, namespace, name)).await;
                    (&kinds::DAEMON_SET, found.map_err(|_| error)?)
                }
                found => (kind, found?),
            };
            let rollout = Workload { client: &client, kind, object };
            match &self {
                Self::Status { timeout, watch, .. } => rollout.status(*timeout, *watch).await?,
                Self::History(_) => rollout.history().await?,
                Self::Undo { to_revision, .. } => rollout.undo(*to_revision).await?,
                Self::Restart(_) => rollout.restart().await?,
                Self::Pause(_) => rollout.pause(true).await?,
                Self::Resume(_) => rollout.pause(false).await?,
            }
        }
        Ok(())
    }
}

/// A template that there was.
struct Revision {
    number: i64,
    cause: String,
    template: Value,
}

fn cause(keeper: &Object) -> String {
    keeper.value["metadata"]["annotations"][CAUSE].as_str().unwrap_or(NO_CAUSE).to_owned()
}

/// What a ReplicaSet of a Deployment keeps.
fn of_set(set: &Object) -> Option<Revision> {
    let number = set.value["metadata"]["annotations"][REVISION].as_str()?.parse().ok()?;
    let mut template = set.value["spec"]["template"].clone();
    if let Some(labels) = template["metadata"]["labels"].as_object_mut() {
        labels.remove("pod-template-hash");
    }
    Some(Revision { number, cause: cause(set), template })
}

/// What a ControllerRevision keeps.
fn of_revision(revision: &Object) -> Option<Revision> {
    let number = revision.value["revision"].as_i64()?;
    let mut template = revision.value.pointer("/data/spec/template")?.clone();
    template.as_object_mut()?.remove("$patch");
    Some(Revision { number, cause: cause(revision), template })
}

/// Brings a template back, and with it the cause that a Deployment gives for it: its set says what
/// the Deployment says.
fn undo_patch(object: &Object, to: &Revision) -> Value {
    let mut patch = vec![json!({"op": "replace", "path": "/spec/template", "value": to.template})];
    if object.kind == "Deployment" {
        let mut annotations = object.value["metadata"]["annotations"].clone();
        annotations[CAUSE] = to.cause.as_str().into();
        if let Some(annotations) = annotations.as_object_mut().filter(|_| to.cause == NO_CAUSE) {
            annotations.remove(CAUSE);
        }
        patch.push(json!({"op": "add", "path": "/metadata/annotations", "value": annotations}));
    }
    patch.into()
}

struct Workload<'a> {
    client: &'a Client,
    kind: &'static Kind,
    object: Object,
}

impl Workload<'_> {
    fn reference(&self) -> String {
        reference(self.kind, &self.object.name)
    }

    async fn status(&self, limit: Duration, wait: bool) -> Result<()> {
        if !wait {
            let (Progress::Waiting(text) | Progress::Done(text)) = progress(&self.object.value)?;
            return print::line(&text);
        }
        let done = timeout(bounded(limit), self.finished())
            .await
            .map_err(|_| CliError::local("timed out waiting for the rollout"))??;
        print::line(&done)
    }

    /// Waits until the rollout is done; returns the final message.
    async fn finished(&self) -> Result<String> {
        let Object { namespace, name, value, .. } = &self.object;
        let mut watch = ObjectWatch::new(self.client, self.kind, namespace, name);
        let mut printed = String::new();
        while let Some(object) = watch.next().await? {
            if let Some(why) = rollback::since(&object.value, int(value, "/metadata/generation")) {
                return Err(CliError::local(format!("deployment {name:?} failed: {why}")));
            }
            match progress(&object.value)? {
                Progress::Done(message) => return Ok(message),
                Progress::Waiting(message) if message == printed => {}
                Progress::Waiting(message) => {
                    print::line(&message)?;
                    printed = message;
                }
            }
        }
        Err(CliError::local("object has been deleted"))
    }

    /// The templates that there were, with their numbers and causes, the oldest first.
    async fn revisions(&self) -> Result<Vec<Revision>> {
        let sets = self.kind.kind == "Deployment";
        let keepers = if sets { &kinds::REPLICA_SET } else { &kinds::CONTROLLER_REVISION };
        let all = Selectors::default().list(self.client, keepers, &self.object.namespace).await?;
        let owned = |keeper: &Object| {
            let owners = list(&keeper.value, "/metadata/ownerReferences");
            owners.iter().any(|owner| text(owner, "/uid") == self.object.uid)
        };
        let revision = |keeper: Object| if sets { of_set(&keeper) } else { of_revision(&keeper) };
        let mut found: Vec<Revision> = all.into_iter().filter(owned).filter_map(revision).collect();
        found.sort_by_key(|revision| revision.number);
        Ok(found)
    }

    async fn history(&self) -> Result<()> {
        print::line(&self.reference())?;
        let rows =
            self.revisions().await?.into_iter().map(|it| vec![it.number.to_string(), it.cause]);
        print::text(&table::with_headings(&["REVISION", "CHANGE-CAUSE"], rows))
    }

    /// A paused Deployment would take the change and roll nothing.
    fn not_paused(&self, what: &str) -> Result<()> {
        if self.object.value["spec"]["paused"].as_bool() != Some(true) {
            return Ok(());
        }
        let name = self.reference();
        Err(CliError::local(format!(
            "can't {what} paused {name} (run 'quorate rollout resume {name}' first)"
        )))
    }

    async fn undo(&self, to: i64) -> Result<()> {
        self.not_paused("roll back")?;
        let revisions = self.revisions().await?;
        let found = match to {
            0 if revisions.len() < 2 => {
                let kind = self.kind.singular;
                return Err(CliError::local(format!("no rollout history found for the {kind}")));
            }
            0 => revisions.get(revisions.len() - 2),
            wanted => revisions.iter().find(|revision| revision.number == wanted),
        };
        let found = found.ok_or_else(|| {
            CliError::local(format!("unable to find specified revision {to} in history"))
        })?;
        if found.template == self.object.value["spec"]["template"] {
            return self.report("skipped rollback (current template already matches)");
        }
        self.patch(PatchType::Json, undo_patch(&self.object, found), "rolled back").await
    }

    async fn restart(&self) -> Result<()> {
        self.not_paused("restart")?;
        let now = quorate_objects::time::format(quorate_objects::time::timestamp());
        let template = &self.object.value["spec"]["template"];
        if template["metadata"]["annotations"][RESTARTED_AT] == now {
            return Err(CliError::local(
                "if restart has already been triggered within the past \
                                        second, please wait before attempting to trigger another",
            ));
        }
        let annotations = json!({RESTARTED_AT: now});
        let patch = json!({"spec": {"template": {"metadata": {"annotations": annotations}}}});
        self.patch(PatchType::Merge, patch, "restarted").await
    }

    async fn pause(&self, paused: bool) -> Result<()> {
        let (name, word) = (self.reference(), if paused { "paused" } else { "resumed" });
        if self.kind.kind != "Deployment" {
            let what = if paused { "pausing" } else { "resuming" };
            return Err(CliError::local(format!("{name}: {what} is not supported")));
        }
        if (self.object.value["spec"]["paused"].as_bool() == Some(true)) == paused {
            let state = if paused { "already paused" } else { "not paused" };
            return Err(CliError::local(format!("{name} is {state}")));
        }
        self.patch(PatchType::Merge, json!({"spec": {"paused": paused}}), word).await
    }

    async fn patch(&self, patch_type: PatchType, patch: Value, word: &str) -> Result<()> {
        let Object { namespace, name, .. } = &self.object;
        let options = PatchOptions::default();
        self.client.patch(self.kind, namespace, name, patch_type, &patch, &options).await?;
        self.report(word)
    }

    fn report(&self, what: &str) -> Result<()> {
        print::line(&format!("{} {what}", self.reference()))
    }
}

#[cfg(test)]
mod tests {
    use quorate_client::ClientOptions;

    use super::*;
    use crate::testing::object;

    #[test]
    fn a_template_comes_back_with_its_cause() {
        let web =
            object("Deployment", json!({"metadata": {"annotations": {CAUSE: "b", "other": "x"}}}));
        for (cause, told) in
            [("a", json!({CAUSE: "a", "other": "x"})), (NO_CAUSE, json!({"other": "x"}))]
        {
            let to = Revision { number: 1, cause: cause.into(), template: json!({}) };
            assert_eq!(undo_patch(&web, &to)[1]["value"], told);
        }
    }

    #[tokio::test]
    async fn what_is_paused_is_neither_restarted_nor_rolled_back() {
        let options = ClientOptions { timeout: Duration::from_millis(1), ..Default::default() };
        let client = Client::new(vec!["http://127.0.0.1:1".into()], options).unwrap();
        let object = object("Deployment", json!({"spec": {"paused": true, "template": {}}}));
        let kind = &kinds::DEPLOYMENT;
        let rollout = Workload { client: &client, kind, object };
        for refused in [rollout.restart().await, rollout.undo(0).await] {
            let text = refused.unwrap_err().to_string();
            assert!(text.contains("quorate rollout resume deployment.apps/web"), "{text}");
        }
    }
}
