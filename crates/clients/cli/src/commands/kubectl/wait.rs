//! The `wait` command: blocks until objects meet a condition, have a field value, or are created or
//! deleted.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use quorate_client::{Client, Object};
use quorate_objects::jsonpath::JsonPath;
use quorate_objects::{Kind, duration};
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

use crate::context::{Context, Selectors};
use crate::error::{CliError, Result};
use crate::json;
use crate::object_watch::ObjectWatch;
use crate::output::print;
use crate::resource::{self, reference};

/// As kubectl, which waits so long when it is told less than nothing.
const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);

/// Arguments of `quorate wait`.
#[derive(Args, Debug)]
pub struct Wait {
    /// Objects to wait for, for example `pod/NAME`, or `pods` with --all or -l
    #[arg(required = true, value_name = "TYPE[/NAME] [NAME…]")]
    what: Vec<String>,
    /// What to wait for: condition=TYPE[=STATUS], jsonpath={.path}=VALUE, create or delete
    #[arg(long = "for", value_name = "WHAT", value_parser = Goal::parse)]
    goal: Goal,
    /// How long to wait; 0 checks once, and a negative value waits for a week
    #[arg(long, default_value = "30s", allow_hyphen_values = true, value_parser = parse_timeout)]
    timeout: Duration,
    #[command(flatten)]
    selectors: Selectors,
    /// Select all objects of the given types
    #[arg(long)]
    all: bool,
    /// Include objects in all namespaces
    #[arg(long, short = 'A')]
    all_namespaces: bool,
}

fn parse_timeout(text: &str) -> Result<Duration, String> {
    match text.strip_prefix('-') {
        Some(negative) => duration::parse(negative).map(|_| WEEK),
        None => duration::parse(text),
    }
}

#[derive(Clone, Debug, PartialEq)]
enum Goal {
    Condition(String, String),
    Path(JsonPath, Option<String>),
    Created,
    Deleted,
}

impl Goal {
    fn parse(text: &str) -> Result<Self, String> {
        match (text, text.split_once('=')) {
            ("delete", _) => Ok(Self::Deleted),
            ("create", _) => Ok(Self::Created),
            (_, Some(("condition", rest))) => {
                let (name, status) = rest.split_once('=').unwrap_or((rest, "True"));
                Ok(Self::Condition(name.to_owned(), status.to_owned()))
            }
            (_, Some(("jsonpath", rest))) => {
                let (path, wanted) = match rest.rfind("}=") {
                    Some(at) => (&rest[..=at], Some(rest[at + 2..].to_owned())),
                    None => (rest, None),
                };
                Ok(Self::Path(path.trim_matches('\'').parse()?, wanted))
            }
            _ => Err(format!("unrecognized condition: {text:?}")),
        }
    }

    /// `None`: the object does not exist.
    fn met(&self, object: Option<&Value>) -> bool {
        match (self, object) {
            (Self::Deleted, object) => object.is_none(),
            (_, None) => false,
            (Self::Created, Some(_)) => true,
            (Self::Condition(name, status), Some(object)) => {
                json::list(object, "/status/conditions").iter().any(|c| {
                    json::text(c, "/type").eq_ignore_ascii_case(name)
                        && json::text(c, "/status").eq_ignore_ascii_case(status)
                        && is_current(object, c)
                })
            }
            (Self::Path(path, wanted), Some(object)) => {
                let found = path.render(object);
                wanted.as_ref().map_or(!found.is_empty(), |wanted| found == *wanted)
            }
        }
    }
}

/// Does a condition tell of the object as it is? After a change it is the old one until a
/// controller has looked.
fn is_current(object: &Value, condition: &Value) -> bool {
    let own = condition.get("observedGeneration");
    let observed = own.or_else(|| object.pointer("/status/observedGeneration"));
    let generation = json::int(object, "/metadata/generation");
    observed.and_then(Value::as_i64).is_none_or(|observed| observed >= generation)
}

impl Wait {
    pub async fn run(self, context: &Context) -> Result<ExitCode> {
        self.selectors.check()?;
        let client = context.client()?;
        let deadline = Instant::now() + self.timeout;
        let mut waiting = Vec::new();
        for target in resource::resolve(&client, &self.what).await? {
            let kind = target.kind;
            let namespace = if self.all_namespaces { "" } else { context.namespace_for(kind) };
            match target.name {
                Some(name) => waiting.push((kind, namespace.to_owned(), name.to_owned())),
                None if self.all || self.selectors.any() => {
                    let found = self.selectors.list(&client, kind, namespace).await?;
                    waiting.extend(found.into_iter().map(|o: Object| (kind, o.namespace, o.name)));
                }
                None => {
                    return Err(CliError::local("specify object names, a selector (-l) or --all"));
                }
            }
        }
        if waiting.is_empty() && self.goal != Goal::Deleted {
            return Err(CliError::local("no matching resources found"));
        }
        let mut late = false;
        let done = if self.goal == Goal::Deleted { "deleted" } else { "condition met" };
        for (kind, namespace, name) in waiting {
            let mut met = self.is_met(&client, kind, &namespace, &name).await?;
            let watch = self.watch(ObjectWatch::new(&client, kind, &namespace, &name));
            if !met && let Ok(watched) = timeout_at(deadline, watch).await {
                watched?;
                met = true;
            }
            let reference = reference(kind, &name);
            if met {
                print::line(&format!("{reference} {done}"))?;
            } else {
                late = true;
                eprintln!("error: timed out waiting for the condition on {reference}");
            }
        }
        Ok(if late { ExitCode::FAILURE } else { ExitCode::SUCCESS })
    }

    /// Looks once, however late it is. That an object does not exist is an error, unless its
    /// creation is awaited.
    async fn is_met(
        &self,
        client: &Client,
        kind: &Kind,
        namespace: &str,
        name: &str,
    ) -> Result<bool> {
        match client.get(kind, namespace, name).await {
            Ok(object) => Ok(self.goal.met(Some(&object.value))),
            Err(error) if error.is_not_found() && self.goal.met(None) => Ok(true),
            Err(error) if error.is_not_found() && self.goal == Goal::Created => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns when the goal is met.
    async fn watch(&self, mut watch: ObjectWatch<'_>) -> Result<()> {
        while !self.goal.met(watch.next().await?.as_ref().map(|object| &object.value)) {}
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn goals() {
        let pod = json!({"status": {"phase": "Running",
            "conditions": [{"type": "Ready", "status": "True"}]}});
        let met = |goal: &str| Goal::parse(goal).unwrap().met(Some(&pod));
        assert!(met("condition=Ready"));
        assert!(met("condition=ready=true"));
        assert!(!met("condition=Ready=False"));
        assert!(met("jsonpath={.status.phase}=Running"));
        assert!(met("jsonpath={.status.phase}"));
        assert!(!met("jsonpath={.status.phase}=Pending"));
        assert!(!met("jsonpath={.status.podIP}"));
        assert!(!met("delete") && met("create"));
        assert!(Goal::Deleted.met(None));
        assert!(!Goal::parse("condition=Ready").unwrap().met(None));
        assert!(Goal::parse("nonsense").is_err());
    }

    /// After a scaling from 0 the Deployment is still available as it was, with no pod at all.
    #[test]
    fn a_condition_of_an_older_generation_does_not_count() {
        let available = json!({"type": "Available", "status": "True"});
        let mut deployment = json!({"metadata": {"generation": 2},
            "status": {"observedGeneration": 1, "conditions": [available]}});
        let met = |object: &Value| Goal::parse("condition=Available").unwrap().met(Some(object));
        assert!(!met(&deployment));
        deployment["status"]["observedGeneration"] = json!(2);
        assert!(met(&deployment));
        deployment["status"]["conditions"][0]["observedGeneration"] = json!(1);
        assert!(!met(&deployment), "its own generation comes first");
    }

    #[test]
    fn less_than_no_time_is_a_week() {
        assert_eq!(parse_timeout("0"), Ok(Duration::ZERO));
        assert_eq!(parse_timeout("1m"), Ok(Duration::from_secs(60)));
        assert_eq!(parse_timeout("-1s"), Ok(WEEK));
        assert!(parse_timeout("-").is_err() && parse_timeout("soon").is_err());
    }
}
