//! All that the engine remembers between rounds. Times are Unix milliseconds.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// Progress is stored in one object, so its texts have limits, in bytes.
const MAX_LOG: usize = 128 * 1024;
const MAX_TEXT: usize = 4096;
pub(crate) const MAX_ERRORS: usize = 20;

const HELD: &str = "keeps its new version, which may have migrated its persistent data";

/// How a release has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Succeeded,
    /// It failed, and all is as before, except for the work of one-off services.
    Undone,
    /// It failed, and a service is held on its data, or going back failed too.
    PartlyUndone,
    /// It failed, and stays, because what has failed was not serving before it either.
    Left,
}

/// How a line is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LineKind {
    /// Something is done.
    Step,
    /// A problem or a remark.
    Note,
    /// A line of `apply`, for standard output.
    Object,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Line {
    pub kind: LineKind,
    pub text: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Stage {
    #[default]
    Check,
    Prepare,
    Start,
    Finish,
    Done(Outcome),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Phase {
    /// For its dependencies.
    #[default]
    Waiting,
    /// Its workload may have been written.
    Due,
    Applied,
    Failed,
    /// It was never written, because of a dependency.
    Skipped,
}

/// One service's way up.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct State {
    pub phase: Phase,
    /// It gets new pods.
    pub is_fresh: bool,
    /// The UID of a workload whose pods are replaced although its manifest is the same.
    pub starts_over: Option<String>,
    /// The workload's generation, from which on its controller's rollback undoes this release.
    pub generation: i64,
    /// One of its containers has been seen to start.
    pub has_run: bool,
    pub started: bool,
    pub healthy: bool,
    pub completed: bool,
    /// Since when it has been ready, and its restart count then.
    pub ready_since: Option<(i64, i64)>,
    /// Since when its worst problem has had this severity and pod.
    pub problem_since: Option<(i64, String)>,
    /// The last state that was logged, and a hash of the last problem.
    pub reported_state: String,
    pub reported_problem: String,
    /// A failing pod's last warning and log lines, and when they were read.
    pub evidence: String,
    pub read_at: i64,
}

/// How far the release had come when it failed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Failure {
    pub stage: Stage,
    /// The services that may have been written, each with [`State::has_run`].
    pub touched: BTreeMap<String, bool>,
    /// The one-off services that may have done work.
    pub one_offs: BTreeSet<String>,
    /// Going back has failed in part.
    pub is_incomplete: bool,
}

/// How far a release is. It starts as the default, and must be stored after each round that changes it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Progress {
    /// It only grows.
    pub log: Vec<Line>,
    pub errors: Vec<String>,
    /// The services that do not go back, because they may have migrated their data.
    pub held: Vec<String>,
    pub(crate) stage: Stage,
    /// When the release began, or going back did.
    pub(crate) since: Option<i64>,
    /// The services that were failing or stopped before the release.
    pub(crate) were_down: BTreeSet<String>,
    pub(crate) were_stopped: BTreeSet<String>,
    /// The services that the release does not change, except one-off ones with work to do.
    pub(crate) unchanged: BTreeSet<String>,
    /// The errors that going back would not cure. They join `errors` at the end.
    pub(crate) old_errors: Vec<String>,
    pub(crate) can_go_back: bool,
    pub(crate) services: BTreeMap<String, State>,
    pub(crate) awaited: Vec<String>,
    pub(crate) failure: Option<Failure>,
}

/// The beginning of a text, at most `limit` bytes long.
pub(crate) fn shorten(text: &str, limit: usize) -> &str {
    (0..=limit.min(text.len())).rev().find_map(|end| text.get(..end)).unwrap_or_default()
}

impl Progress {
    /// Makes the next rounds go back, unless the release has ended or failed already.
    pub fn cancel(&mut self, why: &str) {
        if self.outcome().is_none() && self.failure.is_none() {
            self.error(why);
            self.give_up();
        }
    }

    #[must_use]
    pub fn is_undoing(&self) -> bool {
        self.failure.is_some() && self.outcome().is_none()
    }

    #[must_use]
    pub fn outcome(&self) -> Option<Outcome> {
        if let Stage::Done(outcome) = self.stage { Some(outcome) } else { None }
    }

    /// `waiting for db, web`
    #[must_use]
    pub fn waiting(&self) -> Option<String> {
        (!self.awaited.is_empty()).then(|| format!("waiting for {}", self.awaited.join(", ")))
    }

    /// The errors, and what runs now.
    #[must_use]
    pub fn report(&self) -> String {
        let mut lines: Vec<String> =
            self.errors.iter().map(|why| format!("error: {why}")).collect();
        let summary = match (self.outcome(), &self.failure) {
            (None | Some(Outcome::Succeeded), _) => return lines.join("\n"),
            (Some(Outcome::Left), _) => {
                "What was applied stays in the cluster, which keeps retrying. Run `quorate compose \
                 up` again to continue, or `quorate compose down` to remove it."
            }
            (_, None) => "No service was changed.",
            (_, Some(failure)) if failure.is_incomplete => {
                "The deploy could not be rolled back completely; `quorate compose ps` shows what runs."
            }
            (Some(Outcome::Undone), _) => "The deploy was rolled back to what ran before it.",
            _ => "The deploy was rolled back, except where that could harm data.",
        };
        lines.push(summary.to_owned());
        lines.extend(self.held.iter().map(|name| format!("Service {name} {HELD}.")));
        let one_offs = self.failure.iter().flat_map(|failure| &failure.one_offs);
        lines.extend(one_offs.map(|name| format!("The one-off service {name} is not undone.")));
        lines.join("\n")
    }

    pub(crate) fn state(&mut self, service: &str) -> &mut State {
        self.services.entry(service.to_owned()).or_default()
    }

    pub(crate) fn say(&mut self, kind: LineKind, text: &str) {
        let used: usize = self.log.iter().map(|line| line.text.len()).sum();
        if used >= MAX_LOG {
            return;
        }
        let text = shorten(text, MAX_TEXT);
        self.log.push(Line { kind, text: text.to_owned() });
        if used + text.len() >= MAX_LOG {
            self.log
                .push(Line { kind: LineKind::Note, text: "further lines are left out".to_owned() });
        }
    }

    pub(crate) fn hold(&mut self, service: &str) {
        self.held.push(service.to_owned());
        self.say(LineKind::Note, &format!("{service} {HELD}"));
    }

    pub(crate) fn error(&mut self, why: &str) {
        let mut why = shorten(why, MAX_TEXT).to_owned();
        if let Some(failure) = &mut self.failure {
            failure.is_incomplete = true;
            why.insert_str(0, "while rolling back: ");
        }
        if self.errors.len() < MAX_ERRORS && !self.errors.contains(&why) {
            self.errors.push(why);
        }
    }

    /// Records a service's failure. One that `predates` the release fails it without taking it back,
    /// unless the release changes that service.
    pub(crate) fn service_error(&mut self, service: &str, predates: bool, why: &str) {
        if !predates || !self.can_go_back || self.is_undoing() || !self.unchanged.contains(service)
        {
            self.error(why);
        } else if self.old_errors.len() < MAX_ERRORS {
            self.old_errors.push(shorten(why, MAX_TEXT).to_owned());
        }
    }

    pub(crate) fn enter(&mut self, stage: Stage) {
        self.stage = stage;
        self.awaited.clear();
        if self.outcome().is_some() {
            self.services.clear();
            self.errors.append(&mut self.old_errors);
        }
    }

    /// Turns back after an error, or ends if there is no way back.
    pub(crate) fn give_up(&mut self) {
        let next = match self.stage {
            _ if self.failure.is_some() => Stage::Done(Outcome::PartlyUndone),
            Stage::Check => Stage::Done(Outcome::Undone),
            _ if !self.can_go_back => Stage::Done(Outcome::Left),
            stage => {
                let touched = std::mem::take(&mut self.services)
                    .into_iter()
                    .filter(|(_, state)| !matches!(state.phase, Phase::Waiting | Phase::Skipped))
                    .map(|(name, state)| (name, state.has_run))
                    .collect();
                self.failure = Some(Failure { stage, touched, ..Failure::default() });
                self.since = None;
                self.say(LineKind::Note, "rolling back");
                Stage::Prepare
            }
        };
        self.enter(next);
    }
}
