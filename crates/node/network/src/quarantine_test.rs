use std::future::ready;

use super::*;

/// Bisects 5,000 names with `verdict` as a mock of nft, and returns the rejected ones.
async fn blamed(verdict: impl Fn(&[String]) -> Option<CommandError>) -> Vec<String> {
    let names: Vec<String> = (0..5000).map(|number| format!("{number:04}")).collect();
    let check = |names: &[String]| ready(verdict(names).map_or(Ok(()), Err));
    bisect(&names, check).await.into_keys().collect()
}

fn rejection() -> CommandError {
    CommandError::Failed { stderr: "bad".into() }
}

fn has(names: &[String], wanted: &str) -> bool {
    names.iter().any(|name| name == wanted)
}

#[tokio::test]
async fn rejects_only_bad_objects() {
    let found = blamed(|names| (has(names, "0000") || has(names, "3141")).then(rejection)).await;
    assert_eq!(found, ["0000", "3141"]);
}

#[tokio::test]
async fn conflict_rejects_later_object() {
    let found = blamed(|names| (has(names, "0007") && has(names, "4000")).then(rejection)).await;
    assert_eq!(found, ["4000"]);
}

#[tokio::test]
async fn nft_failure_or_timeout_quarantines_nothing() {
    assert!(blamed(|_| Some(rejection())).await.is_empty());
    let timeout = || CommandError::Timeout { program: "nft".into() };
    assert!(blamed(|names| (names.len() > 100).then(timeout)).await.is_empty());
}

/// Needs root and nftables; passes trivially without them.
#[tokio::test]
async fn quarantine_records_nft_error() {
    if run_with("nft", &["--check", "-f", "-"], "add table ip quarantine_test\n").await.is_err() {
        return;
    }
    let script = |names: &[String]| {
        let rules = names.iter().map(|port| format!("tcp dport {port} drop\n"));
        format!("table ip quarantine_test {{\nchain c {{\n{}}}\n}}\n", String::from_iter(rules))
    };
    let mut quarantine = Quarantine::default();
    assert!(quarantine.search(&["1", "70000", "80"].map(String::from), script).await);
    let found: Vec<_> = quarantine.iter().collect();
    assert!(matches!(found[..], [(name, why)] if name == "70000" && why.contains("Error")));
}
