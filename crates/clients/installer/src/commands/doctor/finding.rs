//! Check results, and their text and JSON forms.

use quorate_cli::commands::cluster::status::{Heading, Line};
use quorate_health::control_plane::codes::NO_TOLERANCE;
use serde::Serialize;
use serde_json::{Value, json};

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

#[derive(Clone, Debug, Serialize)]
pub struct Finding {
    /// A stable name, such as `ports`.
    pub check: &'static str,
    /// The code, if `status` has this finding too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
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
        Self { check, code: None, level, message: message.into(), remedy: remedy.into() }
    }

    /// A line of `status`. Only a problem of the cluster is a failure.
    pub fn of_line(check: &'static str, line: Line<'_>) -> Self {
        let source = line.finding;
        let finding = match line.heading() {
            Heading::Problems => Self::failure(check, line.text, ""),
            // Released JSON has this remedy in its own field, and the others in the message.
            _ if source.is(&NO_TOLERANCE) => Self::warning(check, &source.cause, &source.remedy),
            Heading::Warnings | Heading::Applications => Self::warning(check, line.text, ""),
        };
        Self { code: Some(source.code.clone()), ..finding }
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

pub fn passed(findings: &[Finding]) -> bool {
    findings.iter().all(|finding| finding.level != Level::Failure)
}

pub fn to_json(findings: &[Finding]) -> Value {
    json!({"passed": passed(findings), "checks": findings})
}

pub fn render(findings: &[Finding]) -> String {
    let mut text = String::new();
    for Finding { check, code, level, message, remedy } in findings {
        let label = match level {
            Level::Ok => "ok",
            Level::Skipped => "skip",
            Level::Warning => "WARN",
            Level::Failure => "FAIL",
        };
        let code = code.as_ref().map(|code| format!("[{code}] ")).unwrap_or_default();
        text += &format!("{label:<6}{check:<14}{code}{message}\n");
        if !remedy.is_empty() {
            text += &format!("{:20}Remedy: {remedy}\n", "");
        }
    }
    let count = |level: Level| findings.iter().filter(|finding| finding.level == level).count();
    format!("{text}\nFailures: {}, warnings: {}\n", count(Level::Failure), count(Level::Warning))
}
