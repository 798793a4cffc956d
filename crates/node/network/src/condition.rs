//! Node conditions, as a component reports them.

/// The status, reason and message of a node condition, as set by the component that owns it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reported {
    pub status: &'static str,
    pub reason: &'static str,
    pub message: Option<String>,
}

impl Reported {
    pub fn passed(reason: &'static str) -> Self {
        Self { status: "True", reason, message: None }
    }

    pub fn failed(reason: &'static str, message: String) -> Self {
        Self { status: "False", reason, message: Some(message) }
    }

    pub fn unknown(reason: &'static str, message: Option<String>) -> Self {
        Self { status: "Unknown", reason, message }
    }
}
