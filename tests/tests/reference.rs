//! Generator and drift check of `docs/reference/`. `make reference` rewrites the pages.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_testkit::{Options, TestCluster, http, process};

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
    let listed =
        help.lines().skip_while(|line| *line != "Commands:").take_while(|line| !line.is_empty());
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

#[tokio::test(flavor = "multi_thread")]
async fn the_metrics_reference_is_current() -> Result<()> {
    let options = Options { masters: 1, nodes: 0, hollow: 1, insecure: true, ..Options::default() };
    let cluster = TestCluster::start(options).await?;
    let address = cluster.file()?.masters[0].url.trim_start_matches("http://").parse()?;
    let mut page = format!("# Metrics reference\n\n{NOTICE}\n");
    for path in ["/metrics", "/metrics/cluster"] {
        let text = http::get(address, path, Duration::from_secs(30)).await?;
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
