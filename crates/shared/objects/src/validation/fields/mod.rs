//! What Quorate does with each field of a pod spec and of a Service spec, and with well-known
//! annotations.
//!
//! [`TABLE`] drives the API's refusals and warnings, and `docs/reference/fields.md`. The tests
//! compare it with the schemas of k8s-openapi.

mod annotations;
mod check;
mod table;

use serde_json::Value;

pub use annotations::{IGNORED_ANNOTATIONS, IgnoredAnnotations};
pub use check::{is_covered, warnings};
pub(crate) use check::{pod_spec_path, refuse_in_pod, refuse_in_service};
pub use table::TABLE;

/// The verdicts on the fields of one API type. Lists of fields are separated by spaces.
#[derive(Debug)]
pub struct Type {
    /// The type's name in k8s-openapi.
    pub name: &'static str,
    /// The fields that are honoured without reservation.
    pub honoured: &'static str,
    /// The other fields. A value for which no rule holds is honoured.
    pub rules: &'static [Rule],
}

/// A verdict on some fields, or on some of their values.
#[derive(Debug)]
pub struct Rule {
    /// The fields, separated by spaces.
    pub fields: &'static str,
    /// The values that the verdict is about.
    pub when: When,
    /// What happens.
    pub verdict: Verdict,
    /// The limitation or the remedy.
    pub note: &'static str,
}

/// What happens to an object that sets a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It takes effect, within the limits of the note.
    Honoured,
    /// It takes effect where the node or the storage can provide it. Elsewhere the pod does not start.
    Conditional,
    /// The API refuses it, unless the stored object already has it.
    Refused,
    /// The API warns, and no node starts the pod.
    Blocked,
    /// The API warns, and it has no effect.
    Ignored,
}

/// The values that a [`Rule`] is about. Conditions apply to each item of a list.
#[derive(Clone, Copy, Debug)]
pub enum When {
    /// Any value but an empty string or list.
    Set,
    /// This string or boolean.
    Is(&'static str),
    /// Any value of an enumeration but this one, including those that Kubernetes adds later.
    IsNot(&'static str),
    /// A description for the reference, and the condition.
    If(&'static str, fn(Site<'_>) -> bool),
}

/// A value in its context.
#[derive(Clone, Copy, Debug)]
pub struct Site<'a> {
    /// The pod's or Service's spec.
    spec: &'a Value,
    /// The object that has the field.
    parent: &'a Value,
    value: &'a Value,
}

#[cfg(test)]
mod enums_test;
#[cfg(test)]
mod refusals_test;
#[cfg(test)]
mod table_test;
