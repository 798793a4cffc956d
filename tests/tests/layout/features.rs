//! `deploy/cargo.sh -p CRATE` must reuse what a build of the whole workspace has compiled.

use std::collections::BTreeSet;
use std::process::Command;

/// The dependencies of the selected packages, each with its features.
fn features(selection: &[&str]) -> anyhow::Result<BTreeSet<String>> {
    let mut tree = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/cargo.sh"));
    tree.args(["tree", "--offline", "--edges=normal", "--prefix=none", "--format={p} {f}"]);
    let output = tree.args(selection).output()?;
    anyhow::ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout)?;
    Ok(text.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect())
}

#[test]
fn one_package_gets_the_features_of_the_workspace() -> anyhow::Result<()> {
    let (one, all) = (features(&["-p", "quorate-clock"])?, features(&["--workspace"])?);
    let differing: Vec<_> = one.difference(&all).collect();
    assert!(
        differing.is_empty(),
        "ask for the workspace's features in tests/Cargo.toml: {differing:#?}"
    );
    Ok(())
}
