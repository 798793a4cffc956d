//! The `events` command: lists or watches Kubernetes Events, oldest first.

use clap::Args;
use quorate_client::{Client, Event, ListOptions, WatchOptions};
use quorate_objects::kinds;
use serde_json::{Value, json};

use crate::commands::kubectl::get::{Printer, View};
use crate::context::{Context, Selectors, list_all};
use crate::error::{CliError, Result};
use crate::json;
use crate::output::{Format, print};
use crate::resource;

/// Arguments of `quorate events`.
#[derive(Args, Debug)]
pub struct Events {
    /// After listing, watch for new events
    #[arg(long, short)]
    watch: bool,
    /// Include objects in all namespaces
    #[arg(long, short = 'A')]
    all_namespaces: bool,
    /// Show only the events of this object
    #[arg(long = "for", value_name = "TYPE/NAME")]
    object: Option<String>,
    /// Show only events of these types: Normal, Warning
    #[arg(long, value_delimiter = ',')]
    types: Vec<String>,
    /// Output format: wide, json, yaml, name, jsonpath=TEMPLATE or custom-columns=SPEC
    #[arg(long, short)]
    output: Option<Format>,
    /// Do not print column headers
    #[arg(long)]
    no_headers: bool,
}

impl Events {
    pub async fn run(self, context: &Context) -> Result<()> {
        let client = context.client()?;
        let kind = &kinds::EVENT;
        let namespace = if self.all_namespaces { "" } else { context.namespace() };
        let options = Selectors::of_fields(self.fields(&client).await?).options(namespace);
        let (revision, found) = list_all(&client, kind, options.clone()).await?;
        let mut found: Vec<Value> = found.into_iter().map(|object| object.value).collect();
        found.retain(|event| self.wanted(event));
        found.sort_by_key(last_seen);
        let wide = self.output == Some(Format::Wide);
        let view =
            View { kind, wide, namespace: self.all_namespaces, labels: false, prefixed: false };
        let mut printer = Printer::new(view, self.output.as_ref(), !self.no_headers);
        if !self.watch {
            return self.print_list(&mut printer, &found, namespace);
        }
        printer.print(&found)?;
        let ListOptions { namespace, fields, .. } = options;
        let options = WatchOptions { namespace, fields, revision, ..WatchOptions::default() };
        let mut watch = client.watch(kind, options);
        loop {
            if let Event::Added(object) | Event::Modified(object) = watch.next().await?
                && self.wanted(&object.value)
            {
                printer.print(&[object.value])?;
            }
        }
    }

    async fn fields(&self, client: &Client) -> Result<String> {
        let Some(object) = &self.object else { return Ok(String::new()) };
        let (kind, name) = object.split_once('/').ok_or_else(|| {
            CliError::local(format!("--for must be in resource/name form, not {object:?}"))
        })?;
        let kind = resource::find(client, kind).await?.kind;
        Ok(format!("involvedObject.kind={kind},involvedObject.name={name}"))
    }

    fn wanted(&self, event: &Value) -> bool {
        let own = json::text(event, "/type");
        self.types.is_empty() || self.types.iter().any(|t| t.eq_ignore_ascii_case(own))
    }

    fn print_list(
        &self,
        printer: &mut Printer<'_>,
        found: &[Value],
        namespace: &str,
    ) -> Result<()> {
        let list = || json!({"apiVersion": "v1", "kind": "List", "items": found});
        match &self.output {
            Some(Format::Json) => print::json(&list()),
            Some(Format::Yaml) => print::yaml(&list()),
            Some(Format::JsonPath(path)) => print::data(&print::to_path(path, &list())?),
            _ if found.is_empty() => {
                match namespace {
                    "" => eprintln!("No events found."),
                    _ => eprintln!("No events found in {namespace} namespace."),
                }
                Ok(())
            }
            _ => printer.print(found),
        }
    }
}

/// The events that a field selector matches, the oldest first.
pub async fn matching(client: &Client, namespace: &str, fields: String) -> Result<Vec<Value>> {
    let found = Selectors::of_fields(fields).list(client, &kinds::EVENT, namespace).await?;
    let mut events: Vec<Value> = found.into_iter().map(|event| event.value).collect();
    events.sort_by_key(last_seen);
    Ok(events)
}

/// When an event happened last; RFC 3339 in UTC, so its text sorts.
fn last_seen(event: &Value) -> String {
    ["/series/lastObservedTime", "/lastTimestamp", "/eventTime", "/metadata/creationTimestamp"]
        .iter()
        .map(|pointer| json::text(event, pointer))
        .find(|text| !text.is_empty())
        .unwrap_or_default()
        .to_owned()
}
