//! The `delete` command: deletes objects by name, selector or manifest, and waits until they are
//! gone.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use quorate_client::{Client, DeleteOptions};
use quorate_objects::Kind;
use quorate_objects::duration;
use tokio::time::{Instant, timeout_at};

use crate::context::{Context, Selectors, bounded};
use crate::error::{CliError, Result};
use crate::manifests::{self, Input, Item, Items};
use crate::object_watch::ObjectWatch;
use crate::output::print;
use crate::{json, resource};

/// Arguments of `quorate delete`.
#[derive(Args, Debug)]
pub struct Delete {
    /// Objects to delete, for example `pod NAME`, `deploy/web`, or `pods` with --all or a selector
    #[arg(value_name = "TYPE[/NAME] [NAME…]", required_unless_present = "filename")]
    what: Vec<String>,
    /// Manifest files or directories, Compose files, or - for standard input
    #[arg(long, short, value_name = "FILE", conflicts_with_all = ["what", "field_selector"])]
    filename: Vec<PathBuf>,
    /// Process directories recursively
    #[arg(long, short = 'R')]
    recursive: bool,
    #[command(flatten)]
    selectors: Selectors,
    /// Select all objects of the given types
    #[arg(long)]
    all: bool,
    /// Include objects in all namespaces
    #[arg(long, short = 'A')]
    all_namespaces: bool,
    /// Termination grace period in seconds; -1 uses the pod's own setting
    #[arg(long, default_value_t = -1, allow_hyphen_values = true)]
    grace_period: i64,
    /// The same as --grace-period=1
    #[arg(long)]
    now: bool,
    /// Do not wait for the node to confirm; with --grace-period=0 the object is removed immediately
    #[arg(long)]
    force: bool,
    /// Wait until the objects are gone
    #[arg(long, default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1,
          default_missing_value = "true", require_equals = true)]
    wait: bool,
    /// How long to wait for the deletion; 0 means 24 hours
    #[arg(long, default_value = "0s", value_parser = duration::parse)]
    timeout: Duration,
    /// Cascading deletion policy for dependent objects
    #[arg(long, default_value = "background",
          value_parser = ["background", "foreground", "orphan"])]
    cascade: String,
    /// Do not fail if an object does not exist; implied by --all and selectors
    #[arg(long)]
    ignore_not_found: bool,
    /// Output format; `name` prints only TYPE/NAME
    #[arg(long, short, value_parser = ["name"])]
    output: Option<String>,
}

struct ObjectRef {
    kind: &'static Kind,
    namespace: String,
    name: String,
}

impl Delete {
    pub async fn run(self, context: &Context) -> Result<ExitCode> {
        self.selectors.check()?;
        let grace = self.grace()?;
        let client = context.client()?;
        let (victims, mut failed) = if self.filename.is_empty() {
            (self.victims(context, &client).await?, false)
        } else {
            match manifests::read(&self.filename, self.recursive)? {
                Input::Manifests(found) => self.victims_in_files(context, &client, &found).await?,
                Input::Compose(files) => {
                    self.check_compose_flags(grace)?;
                    return (context.hooks.delete_compose)(context, files, false).await;
                }
            }
        };
        if victims.is_empty() && !failed {
            eprintln!("No resources found");
        }
        let mut dying = Vec::new();
        for victim in victims {
            match self.delete(&client, &victim, grace).await {
                Ok(None) => {}
                Ok(Some(uid)) => dying.push((victim, uid)),
                Err(error) if error.is_not_found() && self.may_be_gone() => {}
                Err(CliError::BrokenPipe) => return Err(CliError::BrokenPipe),
                Err(error) => {
                    eprintln!("{error}");
                    failed = true;
                }
            }
        }
        if self.wait {
            let deadline = Instant::now() + bounded(self.timeout);
            for (victim, uid) in &dying {
                timeout_at(deadline, gone(&client, victim, uid)).await.map_err(|_| {
                    let name = resource::reference(victim.kind, &victim.name);
                    CliError::local(format!("timed out waiting for the deletion of {name}"))
                })??;
            }
        }
        Ok(if failed { ExitCode::FAILURE } else { ExitCode::SUCCESS })
    }

    fn grace(&self) -> Result<Option<u32>> {
        if self.now && self.grace_period >= 0 {
            return Err(CliError::local("--now and --grace-period cannot be specified together"));
        }
        match self.grace_period {
            _ if self.now => Ok(Some(1)),
            -1 if self.force => Ok(Some(0)),
            -1 => Ok(None),
            // As kubectl: without --force nobody loses a container that still runs.
            0 if !self.force => Ok(Some(1)),
            seconds => u32::try_from(seconds)
                .map(Some)
                .map_err(|_| CliError::local("--grace-period must be -1 or a number of seconds")),
        }
    }

    /// Of what was found and not named, some goes by itself before its turn comes: the pods of a
    /// ReplicaSet that was found with them.
    fn may_be_gone(&self) -> bool {
        self.ignore_not_found || self.all || self.selectors.any()
    }

    /// A Compose project is taken down as a whole, and in one way.
    fn check_compose_flags(&self, grace: Option<u32>) -> Result<()> {
        let flags = [
            ("--selector", self.selectors.any()),
            ("--grace-period, --now and --force", grace.is_some()),
            ("--wait=false", !self.wait),
            ("--timeout", !self.timeout.is_zero()),
            ("--cascade", self.cascade != "background"),
            ("--output", self.output.is_some()),
        ];
        match flags.iter().find(|(_, given)| *given) {
            Some((flag, _)) => Err(CliError::local(format!(
                "{flag} cannot be used with a Compose file; see `quorate compose down --help`"
            ))),
            None => Ok(()),
        }
    }

    /// The objects that the label selector leaves, in input order. If the input has custom
    /// resources and their CRDs, CRDs come last, because deleting one deletes its objects.
    fn selected<'a>(&self, found: &'a Items) -> Result<Vec<&'a Item>> {
        let selector = self.selectors.labels()?;
        let mut items: Vec<_> = found.items.iter().collect();
        items.retain(|item| selector.matches(&json::labels(&item.value)));
        if items.iter().any(|item| item.has_definition()) {
            items.sort_by_key(|item| item.is_definition());
        }
        Ok(items)
    }

    /// The objects that the manifests name, and whether a document was invalid.
    async fn victims_in_files(
        &self,
        context: &Context,
        client: &Client,
        found: &Items,
    ) -> Result<(Vec<ObjectRef>, bool)> {
        let (mut victims, mut failed) = (Vec::new(), found.report_problems());
        for item in self.selected(found)? {
            let victim = match item.kind(client).await? {
                Some(kind) => {
                    item.in_namespace(kind, context.globals.namespace.as_deref()).map(|value| {
                        let (namespace, name) = (json::namespace(&value), json::name(&value));
                        ObjectRef { kind, namespace: namespace.to_owned(), name: name.to_owned() }
                    })
                }
                None if item.has_definition() && self.may_be_gone() => continue,
                None => Err(item.unknown_kind(client).await),
            };
            match victim {
                Ok(victim) => victims.push(victim),
                Err(error) => {
                    failed = true;
                    item.report(error)?;
                }
            }
        }
        Ok((victims, failed))
    }

    async fn victims(&self, context: &Context, client: &Client) -> Result<Vec<ObjectRef>> {
        let mut victims = Vec::new();
        for target in resource::resolve(client, &self.what).await? {
            let kind = target.kind;
            let namespace = if self.all_namespaces { "" } else { context.namespace_for(kind) };
            if let Some(name) = target.name {
                if self.all || self.selectors.any() {
                    return Err(CliError::local(
                        "name cannot be provided when a selector or --all is specified",
                    ));
                }
                let (namespace, name) = (namespace.to_owned(), name.to_owned());
                victims.push(ObjectRef { kind, namespace, name });
                continue;
            }
            if !self.all && !self.selectors.any() {
                return Err(CliError::local(
                    "resource(s) were provided, but no name was specified: pass names, a selector \
                     (-l) or --all",
                ));
            }
            let found = self.selectors.list(client, kind, namespace).await?;
            victims.extend(found.into_iter().map(|it| ObjectRef {
                kind,
                namespace: it.namespace,
                name: it.name,
            }));
        }
        Ok(victims)
    }

    /// Deletes one; the uid when it goes on for a while.
    async fn delete(
        &self,
        client: &Client,
        victim: &ObjectRef,
        grace: Option<u32>,
    ) -> Result<Option<String>> {
        let ObjectRef { kind, namespace, name } = victim;
        let propagation = match self.cascade.as_str() {
            "foreground" => "Foreground".to_owned(),
            "orphan" => "Orphan".to_owned(),
            _ => "Background".to_owned(),
        };
        let options = DeleteOptions { grace_seconds: grace, propagation, ..Default::default() };
        let deleted = client.delete(kind, namespace, name, &options).await?;
        if self.output.is_some() {
            print::line(&resource::reference(kind, name))?;
        } else {
            let forced = if self.force && grace == Some(0) { "force deleted" } else { "deleted" };
            let place = if namespace.is_empty() {
                String::new()
            } else {
                format!(" from {namespace} namespace")
            };
            print::line(&format!("{} {name:?} {forced}{place}", resource::qualified(kind)))?;
        }
        Ok((!deleted.gone).then_some(deleted.object.uid))
    }
}

/// Waits until the object is gone, or another one has its name.
async fn gone(client: &Client, victim: &ObjectRef, uid: &str) -> Result<()> {
    let ObjectRef { kind, namespace, name } = victim;
    let mut watch = ObjectWatch::new(client, kind, namespace, name);
    loop {
        match watch.next().await {
            Ok(Some(object)) if object.uid == uid => {}
            Ok(_) => return Ok(()),
            // The master no longer knows the kind, and a CRD outlives all of its objects.
            Err(error)
                if kind.is_custom() && (error.is_not_found() || error.reason == "BadRequest") =>
            {
                return Ok(());
            }
            Err(error) => return Err(error.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::parse;

    fn grace(line: &str) -> Result<Option<u32>> {
        parse::<Delete>(line).unwrap().grace()
    }

    #[test]
    fn grace_periods() {
        assert_eq!(grace("pod a").unwrap(), None);
        assert_eq!(grace("pod a --now").unwrap(), Some(1));
        assert_eq!(grace("pod a --grace-period 7").unwrap(), Some(7));
        assert_eq!(grace("pod a --grace-period=0").unwrap(), Some(1));
        assert_eq!(grace("pod a --grace-period=0 --force").unwrap(), Some(0));
        assert_eq!(grace("pod a --force").unwrap(), Some(0));
        assert!(grace("pod a --now --grace-period=3").is_err());
        assert!(grace("pod a --grace-period=-7").is_err());
    }

    #[test]
    fn flags_that_a_compose_project_cannot_honour_are_refused() {
        let accepted = |flag: &str| {
            let delete: Delete = parse(&format!("-f a {flag}")).unwrap();
            delete.check_compose_flags(delete.grace().unwrap()).is_ok()
        };
        assert!(accepted("--ignore-not-found"));
        for flag in ["-la=b", "--now", "--wait=false", "--timeout=1s", "--cascade=orphan", "-oname"]
        {
            assert!(!accepted(flag), "{flag}");
        }
    }

    #[test]
    fn wait_can_be_switched_off() {
        let wait = |line| parse::<Delete>(line).unwrap().wait;
        assert!(wait("pod a") && wait("pod a --wait") && !wait("pod a --wait=false"));
        assert!(parse::<Delete>("").is_err(), "nothing to delete");
    }

    #[test]
    fn selectors_hold_for_files_too() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("a.yaml");
        let map = |name: &str| {
            let metadata = format!("{{name: {name}, labels: {{app: {name}}}}}");
            format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {metadata}\n")
        };
        std::fs::write(&file, format!("{}---\n{}", map("web"), map("db"))).unwrap();
        let Ok(Input::Manifests(found)) = manifests::read(&[file], false) else {
            panic!("it is a manifest");
        };
        let names = |flags: &str| {
            let delete: Delete = parse(&format!("-f a.yaml {flags}")).unwrap();
            let selected = delete.selected(&found).unwrap();
            selected.iter().map(|item| json::name(&item.value).to_owned()).collect::<Vec<_>>()
        };
        assert_eq!(names(""), ["web", "db"]);
        assert_eq!(names("-l app=web"), ["web"]);
        assert!(names("-l app=cache").is_empty());
        let by_field = "-f a.yaml --field-selector metadata.name=web";
        assert!(parse::<Delete>(by_field).is_err(), "files have no fields to ask");
    }

    #[test]
    fn what_was_found_and_not_named_may_be_gone() {
        let may = |line| parse::<Delete>(line).unwrap().may_be_gone();
        assert!(!may("pod a"));
        assert!(may("pod a --ignore-not-found"));
        assert!(may("deploy,rs,pods -l app=web") && may("pods --all"));
        assert!(may("pods --field-selector status.phase=Failed"));
    }
}
