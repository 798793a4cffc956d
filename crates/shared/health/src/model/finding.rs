//! Findings and their codes.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use quorate_proto::v1;
use serde::{Deserialize, Serialize};

const MAX_TEXT_CHARS: usize = 1_000;

/// How much a finding matters, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Advice, or work in progress. Nobody is notified.
    Info,
    /// Somebody should act, although nothing is less available yet.
    Warning,
    /// Something could not be observed.
    Unknown,
    /// Something has failed.
    Critical,
}

impl Severity {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Info => "info",
            Self::Warning => "warning",
            Self::Unknown => "unknown",
            Self::Critical => "critical",
        }
    }

    /// A name from a later release is `Unknown`.
    #[must_use]
    pub fn from_name(name: &str) -> Self {
        let known = [Self::Info, Self::Warning, Self::Critical];
        known.into_iter().find(|one| one.name() == name).unwrap_or(Self::Unknown)
    }
}

/// Only the findings of `Cluster` decide the cluster's health.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Section {
    Cluster,
    Applications,
}

impl Section {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Applications => "applications",
        }
    }

    #[must_use]
    pub fn from_name(name: &str) -> Self {
        if name == Self::Applications.name() { Self::Applications } else { Self::Cluster }
    }
}

/// A kind of finding. Its name is part of the API.
#[derive(Debug, PartialEq, Eq)]
pub struct Code {
    pub name: &'static str,
    pub section: Section,
    pub severity: Severity,
    /// When it is reported, for the reference.
    pub meaning: &'static str,
    /// The general remedy. A finding may have a more specific one.
    pub remedy: &'static str,
}

/// Defines the codes of one section as statics, and `ALL`, which lists them.
macro_rules! define_codes {
    ($section:ident; $(
        $id:ident($name:literal, $severity:ident) {
            meaning: $meaning:literal,
            remedy: $remedy:literal,
        }
    )+) => {
        $(pub static $id: $crate::model::Code = $crate::model::Code {
            name: $name,
            section: $crate::model::Section::$section,
            severity: $crate::model::Severity::$severity,
            meaning: $meaning,
            remedy: $remedy,
        };)+
        pub static ALL: &[&$crate::model::Code] = &[$(&$id),+];
    };
}
pub(crate) use define_codes;

impl Code {
    /// `cause` names the subject, so that it can be shown alone.
    #[must_use]
    pub fn finding(&self, subject: Subject, cause: impl AsRef<str>) -> Finding {
        Finding {
            code: self.name.to_owned(),
            section: self.section,
            severity: self.severity,
            subject,
            cause: one_line(cause.as_ref()),
            remedy: self.remedy.to_owned(),
            machine: String::new(),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Subject {
    /// `Cluster`, `Master`, or the kind of an object.
    pub kind: String,
    pub namespace: String,
    pub name: String,
}

impl Subject {
    #[must_use]
    pub fn new(kind: &str, namespace: &str, name: &str) -> Self {
        Self { kind: kind.to_owned(), namespace: namespace.to_owned(), name: name.to_owned() }
    }

    #[must_use]
    pub fn cluster() -> Self {
        Self::new("Cluster", "", "")
    }

    #[must_use]
    pub fn master(name: &str) -> Self {
        Self::new("Master", "", name)
    }

    #[must_use]
    pub fn of<T: k8s_openapi::Metadata<Ty = ObjectMeta>>(object: &T) -> Self {
        let ObjectMeta { namespace, name, .. } = object.metadata();
        Self::new(T::KIND, namespace.as_deref().unwrap_or(""), name.as_deref().unwrap_or(""))
    }
}

/// Something that is wrong or unknown. Its code and subject identify it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// A [`Code::name`], perhaps of a later release.
    pub code: String,
    pub section: Section,
    pub severity: Severity,
    pub subject: Subject,
    pub cause: String,
    pub remedy: String,
    /// The machine whose failure explains it, if any: its node's name, or else its master's.
    pub machine: String,
}

impl Finding {
    #[must_use]
    pub fn with_remedy(self, remedy: impl AsRef<str>) -> Self {
        Self { remedy: one_line(remedy.as_ref()), ..self }
    }

    #[must_use]
    pub fn on_machine(self, machine: &str) -> Self {
        Self { machine: machine.to_owned(), ..self }
    }

    #[must_use]
    pub fn is(&self, code: &Code) -> bool {
        self.code == code.name
    }

    /// The cause and the remedy.
    #[must_use]
    pub fn sentence(&self) -> String {
        match self.remedy.as_str() {
            "" => self.cause.clone(),
            remedy => format!("{}; {remedy}", self.cause.trim_end_matches('.')),
        }
    }
}

impl From<Finding> for v1::Finding {
    fn from(finding: Finding) -> Self {
        let Finding { code, section, severity, subject, cause, remedy, machine } = finding;
        let Subject { kind, namespace, name } = subject;
        let (section, severity) = (section.name().to_owned(), severity.name().to_owned());
        Self { code, section, severity, kind, namespace, name, cause, remedy, machine }
    }
}

impl From<v1::Finding> for Finding {
    fn from(message: v1::Finding) -> Self {
        let v1::Finding { code, section, severity, kind, namespace, name, cause, remedy, machine } =
            message;
        let (section, severity) = (Section::from_name(&section), Severity::from_name(&severity));
        let subject = Subject { kind, namespace, name };
        Self { code, section, severity, subject, cause, remedy, machine }
    }
}

/// Causes quote users' text, and end up in terminals.
fn one_line(text: &str) -> String {
    text.chars().take(MAX_TEXT_CHARS).map(|c| if c.is_control() { ' ' } else { c }).collect()
}
