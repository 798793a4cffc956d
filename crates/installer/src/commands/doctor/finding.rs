//! Check results, and their text and JSON forms.

use serde::Serialize;
use serde_json::{Value, json};

/// The outcome of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    Ok,
    /// It could not be checked here.
    Skipped,
    /// It works, but badly or not for long.
    Warning,
    /// It cannot work.
    Failure,
}

/// One result of a check.
#[derive(Clone, Debug, Serialize)]
pub struct Finding {
    /// A stable name, such as `ports`.
    pub check: &'static str,
    pub level: Level,
    pub message: String,
    /// Empty when there is nothing to do, or when the message includes it.
    pub remedy: String,
}

impl Finding {
    pub fn new(
        check: &'static str,
        level: Level,
        message: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Self { check, level, message: message.into(), remedy: remedy.into() }
    }

    pub fn ok(check: &'static str, message: impl Into<String>) -> Self {
        Self::new(check, Level::Ok, message, "")
    }

    pub fn skipped(check: &'static str, message: impl Into<String>) -> Self {
        Self::new(check, Level::Skipped, message, "")
    }

    pub fn warning(
        check: &'static str,
        message: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Self::new(check, Level::Warning, message, remedy)
    }

    pub fn failure(
        check: &'static str,
        message: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Self::new(check, Level::Failure, message, remedy)
    }

    /// The message, with the remedy on a second line.
    pub fn with_remedy(&self) -> String {
        match self.remedy.as_str() {
            "" => self.message.clone(),
            remedy => format!("{}\n  {remedy}", self.message),
        }
    }
}

/// Whether no check has failed.
pub fn passed(findings: &[Finding]) -> bool {
    findings.iter().all(|finding| finding.level != Level::Failure)
}

pub fn to_json(findings: &[Finding]) -> Value {
    json!({"passed": passed(findings), "checks": findings})
}

pub fn render(findings: &[Finding]) -> String {
    let mut text = String::new();
    for Finding { check, level, message, remedy } in findings {
        let label = match level {
            Level::Ok => "ok",
            Level::Skipped => "skip",
            Level::Warning => "WARN",
            Level::Failure => "FAIL",
        };
        text += &format!("{label:<6}{check:<14}{message}\n");
        if !remedy.is_empty() {
            text += &format!("{:20}Remedy: {remedy}\n", "");
        }
    }
    let count = |level: Level| findings.iter().filter(|finding| finding.level == level).count();
    format!("{text}\nFailures: {}, warnings: {}\n", count(Level::Failure), count(Level::Warning))
}
