//! The `describe` command: shows objects in detail, with their events.

mod node;
mod pod;
mod signing_request;
mod workload;
mod writer;

use clap::Args;
use quorate_client::{Client, Object};
use quorate_objects::{Kind, kinds};
use serde_json::Value;

use crate::context::{Context, Selectors};
use crate::error::Result;
use crate::json::{int, list, text};
use crate::output::print;
use crate::resource;
pub use writer::Writer;

/// Arguments of `quorate describe`.
#[derive(Args, Debug)]
pub struct Describe {
    /// Objects to describe, for example `pod/NAME`, `deploy web`, `nodes` or `pods -l app=web`
    #[arg(required = true, value_name = "TYPE[/NAME] [NAME…]")]
    what: Vec<String>,
    #[command(flatten)]
    selectors: Selectors,
    /// Include objects in all namespaces
    #[arg(long, short = 'A')]
    all_namespaces: bool,
}

impl Describe {
    pub async fn run(self, context: &Context) -> Result<()> {
        self.selectors.check()?;
        let client = context.client()?;
        let mut found = Vec::new();
        for target in resource::resolve(&client, &self.what).await? {
            let kind = target.kind;
            let namespace = if self.all_namespaces { "" } else { context.namespace_for(kind) };
            let objects = match target.name {
                Some(name) => named(&client, kind, namespace, name).await?,
                None => self.selectors.list(&client, kind, namespace).await?,
            };
            found.extend(objects.into_iter().map(|object| (kind, object)));
        }
        if found.is_empty() {
            eprintln!("No resources found");
        }
        for (at, (kind, object)) in found.iter().enumerate() {
            if at > 0 {
                print::text("\n\n")?;
            }
            let mut writer = Writer::new(quorate_objects::time::timestamp());
            describe(&client, kind, &object.value, &mut writer).await?;
            events(&client, kind, object, &mut writer).await?;
            print::text(&writer.finish())?;
        }
        Ok(())
    }
}

/// The object of that name or, as kubectl does, all whose names begin with it.
async fn named(client: &Client, kind: &Kind, namespace: &str, name: &str) -> Result<Vec<Object>> {
    let missing = match client.get(kind, namespace, name).await {
        Err(error) if error.is_not_found() => error,
        found => return Ok(vec![found?]),
    };
    let mut matching = Selectors::default().list(client, kind, namespace).await?;
    matching.retain(|object| object.name.starts_with(name));
    if matching.is_empty() { Err(missing.into()) } else { Ok(matching) }
}

async fn describe(client: &Client, kind: &Kind, value: &Value, w: &mut Writer) -> Result<()> {
    w.field("Name", text(value, "/metadata/name"));
    if kind.namespaced {
        w.field("Namespace", text(value, "/metadata/namespace"));
    }
    match kind.kind {
        // Another API group may reuse the name of a built-in kind.
        _ if kind.is_custom() => generic(value, w),
        "Pod" => pod::describe(value, w),
        "Deployment" => workload::deployment(client, value, w).await?,
        "ReplicaSet" => workload::replica_set(value, w),
        "Service" => workload::service(client, value, w).await?,
        "Node" => node::describe(client, value, w).await?,
        "CertificateSigningRequest" => signing_request::describe(value, w),
        "Secret" => secret(value, w),
        _ => generic(value, w),
    }
    Ok(())
}

/// Labels and annotations; the long text of `apply` is left out.
fn metadata(value: &Value, w: &mut Writer) {
    w.map("Labels", value.pointer("/metadata/labels"));
    let mut annotations = value["metadata"]["annotations"].clone();
    if let Some(map) = annotations.as_object_mut() {
        map.remove(quorate_objects::last_applied::ANNOTATION);
    }
    w.map("Annotations", Some(&annotations));
}

/// As in kubectl, the size of each value stands for the value.
fn secret(value: &Value, w: &mut Writer) {
    metadata(value, w);
    w.field("Type", text(value, "/type"));
    let sizes = value["data"].as_object().into_iter().flatten().map(|(key, encoded)| {
        let digits = encoded.as_str().unwrap_or_default().trim_end_matches('=').len();
        vec![format!("{key}:"), format!("{} bytes", digits * 3 / 4)]
    });
    let rows: Vec<Vec<String>> = sizes.collect();
    if rows.is_empty() {
        w.field("Data", "<none>");
    } else {
        w.line("Data:");
        w.table(&rows);
    }
}

/// Kinds without a view of their own: everything but what was shown already.
fn generic(value: &Value, w: &mut Writer) {
    metadata(value, w);
    let Some(fields) = value.as_object() else { return };
    for (name, field) in fields {
        if !["apiVersion", "kind", "metadata"].contains(&name.as_str()) {
            w.value(name, field);
        }
    }
}

async fn events(client: &Client, kind: &Kind, object: &Object, w: &mut Writer) -> Result<()> {
    if *kind == kinds::EVENT {
        return Ok(());
    }
    let fields = format!("involvedObject.kind={},involvedObject.name={}", kind.kind, object.name);
    let mut found = super::events::matching(client, &object.namespace, fields).await?;
    // Events of an earlier object of the same name are not this one's. Node events carry the
    // node's name as uid in some writers, so nodes are not checked.
    found.retain(|event| {
        let uid = text(event, "/involvedObject/uid");
        *kind == kinds::NODE || uid.is_empty() || uid == object.uid
    });
    if found.is_empty() {
        w.field("Events", "<none>");
        return Ok(());
    }
    w.line("Events:");
    let mut rows = vec![strings(&["Type", "Reason", "Age", "From", "Message"])];
    rows.push(strings(&["----", "------", "----", "----", "-------"]));
    for event in &found {
        let count = int(event, "/count").max(int(event, "/series/count"));
        let last = w.age(text(event, "/lastTimestamp"));
        let first = w.age(text(event, "/firstTimestamp"));
        let age = if count > 1 { format!("{last} (x{count} over {first})") } else { last };
        let component = text(event, "/source/component");
        let from =
            if component.is_empty() { text(event, "/reportingComponent") } else { component };
        let [kind, reason, message] = ["/type", "/reason", "/message"].map(|it| text(event, it));
        rows.push(strings(&[kind, reason, &age, from, message.trim()]));
    }
    w.table(&rows);
    Ok(())
}

fn conditions(value: &Value, w: &mut Writer) {
    let conditions = list(value, "/status/conditions");
    if conditions.is_empty() {
        return;
    }
    w.line("Conditions:");
    let mut rows = vec![strings(&["Type", "Status", "Reason", "Message"])];
    for condition in conditions {
        rows.push(strings(
            &["/type", "/status", "/reason", "/message"].map(|it| text(condition, it)),
        ));
    }
    w.table(&rows);
}

fn strings(cells: &[&str]) -> Vec<String> {
    cells.iter().map(|cell| (*cell).to_owned()).collect()
}
