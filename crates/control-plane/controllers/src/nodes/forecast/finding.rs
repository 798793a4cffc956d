//! Findings of a forecast.

/// Messages quote the scheduler, whose reasons can be many.
const MAX_MESSAGE_CHARS: usize = 500;

/// What a finding is about, in the order of a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FindingKind {
    /// The masters lose their majority.
    Quorum,
    /// A workload loses all of its ready replicas.
    Outage,
    /// Data is on the lost machines only.
    Data,
    /// A workload keeps serving, but does not get all of its replicas back.
    Degraded,
    /// An image may be on the lost machines only.
    Image,
    /// A PodDisruptionBudget would block a drain.
    Budget,
}

impl FindingKind {
    /// The kind's name in the API.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Quorum => "Quorum",
            Self::Outage => "Outage",
            Self::Data => "Data",
            Self::Degraded => "Degraded",
            Self::Image => "Image",
            Self::Budget => "Budget",
        }
    }
}

/// One consequence of a loss.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub kind: FindingKind,
    /// Whether something stops serving, or is lost without a backup.
    pub critical: bool,
    /// `NAMESPACE/KIND/NAME`; empty for the quorum.
    pub object: String,
    pub message: String,
    pub remedy: String,
    /// For an outage that ends by itself: the seconds until a replacement is placed.
    pub recovery_seconds: Option<u64>,
    /// For a workload: how many of its ready replicas it does not get back.
    pub replicas_lost: usize,
}

impl Finding {
    pub(super) fn new(
        kind: FindingKind,
        object: String,
        message: impl AsRef<str>,
        remedy: impl Into<String>,
    ) -> Self {
        let message = message.as_ref().chars().take(MAX_MESSAGE_CHARS);
        Self {
            kind,
            critical: false,
            object,
            message: message.map(|c| if c.is_control() { ' ' } else { c }).collect(),
            remedy: remedy.into(),
            recovery_seconds: None,
            replicas_lost: 0,
        }
    }

    pub(super) fn critical(self) -> Self {
        Self { critical: true, ..self }
    }
}
