//! Applies the field table to objects: refusals during validation, and warnings for clients.

use std::fmt::Write as _;
use std::sync::LazyLock;

use k8s_openapi::api::core::v1::{PodSpec, ServiceSpec};
use schemars::{JsonSchema, SchemaGenerator};
use serde::Serialize;
use serde_json::{Map, Value};

use super::{Rule, Site, TABLE, Verdict, When, annotations};
use crate::error::{Errors, FieldError};
use crate::kind::Kind;

/// An object may repeat a field thousands of times, and clients get only the first warnings.
const MAX_WARNINGS: usize = 32;

pub(super) static POD: LazyLock<Node> = LazyLock::new(Node::root::<PodSpec>);
pub(super) static SERVICE: LazyLock<Node> = LazyLock::new(Node::root::<ServiceSpec>);

/// The rules that refuse or warn, arranged like the object. Branches without any are left out.
pub(super) struct Node {
    pub rules: Vec<(&'static str, &'static Rule)>,
    pub children: Vec<(String, Node)>,
}

impl Rule {
    fn is_reported(&self) -> bool {
        matches!(self.verdict, Verdict::Refused | Verdict::Blocked | Verdict::Ignored)
    }

    /// Whether the verdict also settles everything inside the field.
    pub(super) fn is_final(&self) -> bool {
        self.is_reported() && matches!(self.when, When::Set)
    }
}

/// The name and the properties of the type that a schema, or the items of a list, refer to.
pub(super) fn resolve<'a>(
    schema: &'a Value,
    definitions: &'a Map<String, Value>,
) -> Option<(&'a str, &'a Map<String, Value>)> {
    let reference = schema["$ref"].as_str().or_else(|| schema["items"]["$ref"].as_str())?;
    let definition = definitions.get(reference.rsplit('/').next()?)?;
    Some((reference.rsplit('.').next()?, definition["properties"].as_object()?))
}

impl Node {
    fn root<T: JsonSchema>() -> Self {
        let mut generator = SchemaGenerator::default();
        let schema = generator.subschema_for::<T>();
        Self::of(schema.as_value(), generator.definitions())
    }

    fn of(schema: &Value, definitions: &Map<String, Value>) -> Self {
        let mut node = Self { rules: Vec::new(), children: Vec::new() };
        let Some((name, properties)) = resolve(schema, definitions) else { return node };
        let rules = TABLE.iter().filter(|entry| entry.name == name).flat_map(|entry| entry.rules);
        for rule in rules.filter(|rule| rule.is_reported()) {
            node.rules.extend(rule.fields.split_whitespace().map(|field| (field, rule)));
        }
        for (field, property) in properties {
            if node.rules.iter().any(|(name, rule)| *name == field.as_str() && rule.is_final()) {
                continue;
            }
            let child = Self::of(property, definitions);
            if !child.rules.is_empty() || !child.children.is_empty() {
                node.children.push((field.clone(), child));
            }
        }
        node
    }
}

/// A walk over a spec, which reports the path of every value for which a rule holds.
struct Walk<'a, F> {
    spec: &'a Value,
    path: String,
    report: F,
}

impl<F: FnMut(&str, &Rule, Site<'_>)> Walk<'_, F> {
    fn object(&mut self, node: &Node, parent: &Value) {
        for &(field, rule) in &node.rules {
            let whole = matches!(rule.when, When::Set);
            self.field(parent, field, whole, |walk, value| {
                let site = Site { spec: walk.spec, parent, value };
                if holds(rule.when, site) {
                    (walk.report)(&walk.path, rule, site);
                }
            });
        }
        for (field, child) in &node.children {
            self.field(parent, field, false, |walk, value| walk.object(child, value));
        }
    }

    /// Visits a field if it is set. Unless `whole`, a list is visited item by item.
    fn field(
        &mut self,
        parent: &Value,
        field: &str,
        whole: bool,
        mut visit: impl FnMut(&mut Self, &Value),
    ) {
        let value = &parent[field];
        if value.is_null() || value == "" || value.as_array().is_some_and(Vec::is_empty) {
            return;
        }
        let start = self.path.len();
        self.path.push('.');
        self.path.push_str(field);
        let end = self.path.len();
        match value.as_array().filter(|_| !whole) {
            None => visit(self, value),
            Some(items) => {
                for (index, item) in items.iter().enumerate() {
                    // Writing to a String cannot fail.
                    let _ = write!(self.path, "[{index}]");
                    visit(self, item);
                    self.path.truncate(end);
                }
            }
        }
        self.path.truncate(start);
    }
}

fn holds(when: When, site: Site<'_>) -> bool {
    match when {
        When::Set => true,
        When::Is(text) => {
            site.value == text || text.parse().is_ok_and(|flag: bool| *site.value == flag)
        }
        When::IsNot(text) => site.value != text,
        When::If(_, condition) => condition(site),
    }
}

fn walk(node: &Node, spec: &Value, path: &str, report: impl FnMut(&str, &Rule, Site<'_>)) {
    Walk { spec, path: path.to_owned(), report }.object(node, spec);
}

fn refuse(node: &Node, spec: &impl Serialize, path: &str, errors: &mut Errors) {
    // Through text, so that the serde code of these large types is compiled only once.
    let spec = serde_json::to_vec(spec).and_then(|text| serde_json::from_slice::<Value>(&text));
    let spec = match spec {
        Ok(spec) => spec,
        Err(error) => return errors.invalid(path, "", error.to_string()),
    };
    walk(node, &spec, path, |path, rule, site| {
        if rule.verdict != Verdict::Refused {
            return;
        }
        // Ratcheting ignores indices, so the message must tell the ports of a list apart.
        let port = site.parent["port"].as_i64().or_else(|| site.parent["hostPort"].as_i64());
        let note = rule.note;
        let text = port.map_or_else(|| note.to_owned(), |port| format!("{note} (port {port})"));
        errors.push(if matches!(rule.when, When::Set) || site.value.is_object() {
            FieldError::forbidden(path, text)
        } else {
            FieldError::invalid(path, site.value, text)
        });
    });
}

/// Reports the refused fields of the pod spec at `path`. The caller ratchets the errors.
pub(crate) fn refuse_in_pod(spec: &PodSpec, path: impl Into<String>, errors: &mut Errors) {
    // This spares ordinary pods the conversion to JSON. A test fails if it hides a refusal.
    let containers = spec.init_containers.iter().flatten().chain(&spec.containers);
    let mut ports = containers.flat_map(|container| container.ports.iter().flatten());
    if spec.ephemeral_containers.is_some()
        || spec.volumes.iter().flatten().any(|volume| volume.ephemeral.is_some())
        || ports.any(|port| port.protocol.as_deref() == Some("SCTP"))
    {
        let path: String = path.into();
        refuse(&POD, spec, &path, errors);
    }
}

/// Reports the refused fields of a Service's spec. The caller ratchets the errors.
pub(crate) fn refuse_in_service(spec: &ServiceSpec, errors: &mut Errors) {
    refuse(&SERVICE, spec, "spec", errors);
}

/// The rules for a kind's pod or Service spec, and the path of that spec.
pub(super) fn spec_of(kind: &Kind) -> Option<(&'static LazyLock<Node>, &'static str)> {
    match (kind.group, kind.kind) {
        ("", "Service") => Some((&SERVICE, "spec")),
        ("", "Pod") => Some((&POD, "spec")),
        ("", "PodTemplate") => Some((&POD, "template.spec")),
        ("", "ReplicationController")
        | ("apps", "DaemonSet" | "Deployment" | "ReplicaSet" | "StatefulSet")
        | ("batch", "Job") => Some((&POD, "spec.template.spec")),
        ("batch", "CronJob") => Some((&POD, "spec.jobTemplate.spec.template.spec")),
        _ => None,
    }
}

/// The path of a kind's pod spec, if it has one.
pub(crate) fn pod_spec_path(kind: &Kind) -> Option<&'static str> {
    spec_of(kind).filter(|_| kind.kind != "Service").map(|(_, path)| path)
}

/// Whether objects of this kind can have [`warnings`].
#[must_use]
pub fn is_covered(kind: &Kind) -> bool {
    spec_of(kind).is_some() || annotations::has_entries(kind)
}

/// The warnings for the client that has written `object`.
#[must_use]
pub fn warnings(kind: &Kind, object: &Value) -> Vec<String> {
    let prefix = spec_of(kind).and_then(|(_, path)| path.strip_suffix("spec")).unwrap_or_default();
    let annotated = prefix.split_terminator('.').fold(object, |value, field| &value[field]);
    let of_template = (!prefix.is_empty()).then(|| annotations::warnings("Pod", annotated, prefix));
    let own = annotations::warnings(kind.kind, object, "");
    let mut all: Vec<_> = own.chain(of_template.into_iter().flatten()).take(MAX_WARNINGS).collect();
    let Some((node, path)) = spec_of(kind) else { return all };
    let spec = path.split('.').fold(object, |value, field| &value[field]);
    walk(node, spec, path, |path, rule, _| {
        let consequence = match rule.verdict {
            Verdict::Blocked => "keeps the pod from starting",
            Verdict::Ignored => "is ignored",
            Verdict::Honoured | Verdict::Conditional | Verdict::Refused => return,
        };
        if all.len() < MAX_WARNINGS {
            all.push(format!("{path} {consequence}: {}", rule.note));
        }
    });
    all
}
