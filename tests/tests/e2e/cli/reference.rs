//! Generator and drift check of `docs/reference/`. `make reference` rewrites the pages.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_health::Section;
use quorate_objects::fields::{IGNORED_ANNOTATIONS, TABLE, Verdict, When};
use quorate_objects::own_keys::{self, Form, Writer};
use quorate_objects::{Kind, OnRestore, kinds, own};
use quorate_testkit::{Options, TestCluster, http, process};
use serde_json::Value;

const NOTICE: &str = "<!-- Generated from the binary by `make reference`. Do not edit. -->";

fn check(page: &str, generated: &str) -> Result<()> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference").join(page);
    if std::env::var_os("QUORATE_UPDATE_REFERENCE").is_some() {
        std::fs::write(&path, generated)?;
    }
    let written = std::fs::read_to_string(&path).with_context(|| path.display().to_string())?;
    let difference = written.lines().zip(generated.lines()).find(|(old, new)| old != new);
    ensure!(written == generated, "{page} is out of date; run `make reference`. {difference:#?}");
    Ok(())
}

fn code(names: &str) -> String {
    format!("`{}`", names.replace(' ', "`, `"))
}

/// Appends the help of a command and of all its subcommands.
fn describe(command: &[&str], page: &mut String) -> Result<()> {
    // Help shows the values of environment variables, and wraps at COLUMNS.
    let output = Command::new(process::binary()?).args(command).arg("-h").env_clear().output()?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    let help = String::from_utf8(output.stdout)?;
    writeln!(page, "\n## {}\n\n```text", [&["quorate"], command].concat().join(" "))?;
    for line in help.lines() {
        writeln!(page, "{}", line.trim_end())?;
    }
    page.push_str("```\n");
    let is_list = |part: &&str| {
        part.lines().next().is_some_and(|it| it.to_lowercase().ends_with("commands:"))
    };
    let listed = help.split("\n\n").filter(is_list).flat_map(str::lines);
    for line in listed.filter_map(|line| line.strip_prefix("  ")) {
        let name = line.split(' ').next().unwrap_or_default();
        if !name.is_empty() && name != "help" {
            describe(&[command, &[name]].concat(), page)?;
        }
    }
    Ok(())
}

#[test]
fn the_cli_reference_is_current() -> Result<()> {
    let mut page = format!("# CLI reference\n\n{NOTICE}\n\n`--help` prints longer descriptions.\n");
    describe(&[], &mut page)?;
    ensure!(page.contains("## quorate snapshot restore"), "subcommands were not followed");
    check("cli.md", &page)
}

#[test]
fn the_findings_reference_is_current() -> Result<()> {
    let mut page = format!(
        "# Findings\n\n{NOTICE}\n\nEvery code that [`quorate status`](../operations.md#cluster-status), \
         the dashboard, the metric `quorate_finding` and notifications report. A finding may have a \
         more specific remedy than its code.\n"
    );
    for (section, heading, text) in [
        (Section::Cluster, "Cluster", "It is healthy unless a finding is critical or unknown."),
        (Section::Applications, "Applications", "These do not affect the cluster's health."),
    ] {
        writeln!(page, "\n## {heading}\n\n{text}")?;
        let mut codes = quorate_health::codes();
        codes.sort_by_key(|one| one.name);
        for one in codes.iter().filter(|one| one.section == section) {
            ensure!(!one.meaning.is_empty() && !one.remedy.is_empty(), "{one:?} is not explained");
            writeln!(page, "\n### {}\n\n{}\n", one.name, one.meaning)?;
            writeln!(page, "Severity: {}. Remedy: {}.", one.severity.name(), one.remedy)?;
        }
    }
    check("findings.md", &page)
}

/// The sections of the field reference: verdict, heading and introduction.
const VERDICTS: [(Verdict, &str, &str); 5] = [
    (
        Verdict::Refused,
        "Refused",
        "A stored object that has such a value can still be updated, and still creates pods.",
    ),
    (
        Verdict::Blocked,
        "Accepted with a warning; the pod does not start",
        "The pod's status gives the reason.",
    ),
    (
        Verdict::Ignored,
        "Accepted with a warning; no effect",
        "The client gets the warning at every create and update.",
    ),
    (
        Verdict::Conditional,
        "Honoured where the node or the storage can",
        "Elsewhere the pod does not start.",
    ),
    (Verdict::Honoured, "Honoured with a limit", "These cause no warning."),
];

#[test]
fn the_field_reference_is_current() -> Result<()> {
    let mut page = format!(
        "# Pod and Service fields\n\n{NOTICE}\n\nEvery field of a pod spec and of a Service spec, by \
         its API type. A value that no row names is honoured.\n"
    );
    for (verdict, heading, text) in VERDICTS {
        writeln!(page, "\n## {heading}\n\n{text}\n")?;
        writeln!(page, "| type | fields | value | note |\n|---|---|---|---|")?;
        for entry in TABLE {
            for rule in entry.rules.iter().filter(|rule| rule.verdict == verdict) {
                let value = match rule.when {
                    When::Set => "any".to_owned(),
                    When::Is(value) => format!("`{value}`"),
                    When::IsNot(value) => format!("other than `{value}`"),
                    When::If(description, _) => description.to_owned(),
                };
                let fields = code(rule.fields);
                writeln!(page, "| {} | {fields} | {value} | {} |", entry.name, rule.note)?;
            }
        }
    }
    writeln!(page, "\n## Honoured\n\n| type | fields |\n|---|---|")?;
    for entry in TABLE.iter().filter(|entry| !entry.honoured.is_empty()) {
        writeln!(page, "| {} | {} |", entry.name, code(entry.honoured))?;
    }
    writeln!(page, "\n## Annotations without effect\n\nThe client gets a warning.\n")?;
    writeln!(page, "| kind | annotations | note |\n|---|---|---|")?;
    for entry in IGNORED_ANNOTATIONS {
        writeln!(page, "| {} | {} | {} |", entry.kind, code(entry.names), entry.note)?;
    }
    check("fields.md", &page)
}

fn description(schema: &Value) -> String {
    schema["description"].as_str().unwrap_or_default().replace('\n', " ").replace('|', "\\|")
}

/// Appends a row for each field below `path`.
fn describe_fields(path: &str, schema: &Value, page: &mut String) -> Result<()> {
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        let (list, item) = field.get("items").map_or(("", field), |item| ("[]", item));
        let path = format!("{path}.{name}{list}");
        let values = item["enum"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let values = values.map(code).collect::<Vec<_>>().join(", ");
        let (type_, mut text) = (item["type"].as_str().unwrap_or("object"), description(field));
        // k8s-openapi's text about its own type.
        if text.starts_with("Time is a wrapper") {
            text.clear();
        }
        writeln!(
            page,
            "| `{path}` | {} | {text} |",
            if values.is_empty() { type_ } else { &values }
        )?;
        describe_fields(&path, item, page)?;
    }
    Ok(())
}

fn describe_kind(kind: &Kind, page: &mut String) -> Result<()> {
    let mut generator = k8s_openapi::schemars::SchemaGenerator::default();
    let _reference = kind.schema(&mut generator);
    let schema =
        generator.definitions().get(&format!("dev.quorate.v1.{kind}")).context("no schema")?;
    let scope = if kind.namespaced { "namespaced" } else { "cluster-scoped" };
    let columns: Vec<&str> = kind.columns.iter().map(|column| column.name).collect();
    let restore = match kind.on_restore {
        OnRestore::Keep => "leaves them as they are",
        OnRestore::RollBack => "rolls them back",
    };
    writeln!(page, "\n### {kind}\n\n{}\n", description(schema))?;
    writeln!(page, "`{}` are {scope}. A restore in place {restore}.", kind.resource())?;
    writeln!(
        page,
        "Columns: {}.\n\n| field | type | meaning |\n|---|---|---|",
        columns.join(", ")
    )?;
    describe_fields("spec", &schema["properties"]["spec"], page)?;
    describe_fields("status", &schema["properties"]["status"], page)
}

const FORMS: [(&str, &[Form]); 7] = [
    ("Annotations", &[Form::Annotation, Form::Flag]),
    ("Labels", &[Form::Label]),
    ("Taints", &[Form::Taint]),
    ("Conditions", &[Form::Condition]),
    ("Finalizers", &[Form::Finalizer]),
    ("Docker labels", &[Form::DockerLabel]),
    ("Other names", &[Form::Other]),
];

#[test]
fn the_object_reference_is_current() -> Result<()> {
    let mut page = format!(
        "# Quorate's kinds, annotations and labels\n\n{NOTICE}\n\nClients [cannot write]\
         (security.md#what-controllers-trust) the status of these kinds, or the annotations and \
         labels of the masters.\n\n## Kinds\n\nThey are in `quorate.dev/v1`, and need cluster version 4.\n"
    );
    for kind in own::ALL {
        describe_kind(kind, &mut page)?;
    }
    let kept = kinds().into_iter().filter(|one| one.on_restore == OnRestore::Keep && !one.is_own());
    writeln!(
        page,
        "\n## Kubernetes kinds that a restore keeps\n\n{}. The others roll back, with \
         [exceptions](backup.md#what-a-restore-in-place-changes).",
        kept.map(|kind| kind.kind).collect::<Vec<_>>().join(", ")
    )?;
    for (heading, forms) in FORMS {
        writeln!(
            page,
            "\n## {heading}\n\n| name | on | written by | meaning |\n|---|---|---|---|"
        )?;
        for row in own_keys::TABLE.iter().filter(|row| forms.contains(&row.form)) {
            let writer = match row.writer {
                Writer::User => "user",
                Writer::Cli => "CLI",
                Writer::Agent => "agent",
                Writer::Shared => "masters and clients",
                Writer::Masters => "masters",
                Writer::MastersRemovable => "masters; a user may remove it",
            };
            let (names, on) = (code(row.names), row.kinds.replace(' ', ", "));
            let value = if row.form == Form::Flag { " (if `\"true\"`)" } else { "" };
            writeln!(page, "| {names} | {on} | {writer} | {}{value} |", row.meaning)?;
        }
    }
    check("objects.md", &page)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_metrics_reference_is_current() -> Result<()> {
    let options = Options { masters: 1, nodes: 0, hollow: 1, insecure: true, ..Options::default() };
    let cluster = TestCluster::start(options).await?;
    let address = cluster.file()?.masters[0].url.trim_start_matches("http://").parse()?;
    let mut page = format!("# Metrics reference\n\n{NOTICE}\n");
    for path in [
        "/metrics",
        "/metrics/cluster",
        "/api/v1/nodes/NAME/proxy/metrics",
        "/api/v1/nodes/NAME/proxy/metrics/cadvisor",
        "/api/v1/nodes/NAME/proxy/metrics/resource",
    ] {
        let target = path.replace("NAME", "hollow-0");
        let text = http::get(address, &target, Duration::from_secs(30)).await?;
        let lines = |prefix: &str| -> BTreeMap<&str, &str> {
            text.lines().filter_map(|line| line.strip_prefix(prefix)?.split_once(' ')).collect()
        };
        let (types, helps) = (lines("# TYPE "), lines("# HELP "));
        ensure!(!types.is_empty() && types.keys().eq(helps.keys()), "{path}: {text}");
        writeln!(page, "\n## `GET {path}`\n\n| metric | type | meaning |\n|---|---|---|")?;
        for (name, kind) in types {
            writeln!(page, "| `{name}` | {kind} | {} |", helps[name])?;
        }
    }
    check("metrics.md", &page)
}
