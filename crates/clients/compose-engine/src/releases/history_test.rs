use super::*;
use crate::testing::release;

fn web(number: u32, phase: Phase, image: &str) -> Release {
    release(number, phase, &format!("services: {{web: {{image: {image}}}}}"))
}

/// The current and the previous release while `image` runs.
fn numbers(history: &History, image: &str) -> [Option<u32>; 2] {
    let running = contents(&web(0, Phase::Pending, image));
    [history.current(&running), history.previous(&running)].map(|one| Some(one?.status.number))
}

#[test]
fn a_rollback_skips_failed_releases_and_repeats_of_the_current_one() {
    let history = History::new(vec![
        web(4, Phase::Succeeded, "c"),
        web(1, Phase::Succeeded, "a"),
        web(2, Phase::Failed, "b"),
        web(3, Phase::Succeeded, "c"),
    ]);
    assert_eq!(numbers(&history, "c"), [Some(4), Some(1)]);
}

#[test]
fn no_release_is_current_while_a_failed_one_runs() {
    let history = History::new(vec![web(1, Phase::Succeeded, "a"), web(2, Phase::Failed, "b")]);
    assert_eq!(numbers(&history, "b"), [None, Some(1)]);
    assert_eq!(numbers(&history, "a"), [Some(1), None]);
}

#[test]
fn the_running_deploy_comes_before_a_queued_one() {
    let history = History::new(vec![web(0, Phase::Pending, "b"), web(7, Phase::Running, "a")]);
    assert_eq!(history.unfinished().unwrap().status.number, 7);
}

#[test]
fn only_a_missing_permission_allows_a_deploy_without_history() {
    let forbidden =
        |message: &str| CliError::Server { reason: "Forbidden".into(), message: message.into() };
    let denied = r#"User "ci" cannot list resource "releases" in API group "quorate.dev""#;
    assert!(is_not_allowed(&forbidden(denied)));
    assert!(!is_not_allowed(&forbidden("ValidatingAdmissionPolicy 'freeze' denied request")));
    assert!(!is_not_allowed(&CliError::local("no master answered")));
}
