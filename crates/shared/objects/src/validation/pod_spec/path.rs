//! Field paths that are rendered only when an error is reported, and checks of single fields.

use std::fmt;

use crate::error::Errors;
use crate::validation::names::Check;

/// A field path: a linked list of segments on the stack.
#[derive(Clone, Copy)]
pub(super) struct Path<'a> {
    parent: Option<&'a Path<'a>>,
    name: &'a str,
    subscript: Subscript<'a>,
}

#[derive(Clone, Copy)]
enum Subscript<'a> {
    None,
    Index(usize),
    Key(&'a str),
}

impl<'a> Path<'a> {
    pub fn root(name: &'a str) -> Self {
        Self { parent: None, name, subscript: Subscript::None }
    }

    /// `self.name`
    pub fn field(&'a self, name: &'a str) -> Self {
        Self { parent: Some(self), name, subscript: Subscript::None }
    }

    /// `self.name[index]`
    pub fn item(&'a self, name: &'a str, index: usize) -> Self {
        Self { parent: Some(self), name, subscript: Subscript::Index(index) }
    }

    /// `self.name[key]`
    pub fn key(&'a self, name: &'a str, key: &'a str) -> Self {
        Self { parent: Some(self), name, subscript: Subscript::Key(key) }
    }

    /// Runs a check that reports paths relative to this one.
    pub fn prefix(self, errors: &mut Errors, check: impl FnOnce(&mut Errors)) {
        let before = errors.0.len();
        check(errors);
        for error in errors.0.iter_mut().skip(before) {
            error.path = format!("{self}{}", error.path);
        }
    }

    pub fn forbid(self, message: &str, errors: &mut Errors) {
        errors.forbidden(self, message);
    }

    /// The value must satisfy `rule`.
    pub fn check(self, value: &str, rule: fn(&str) -> Check, errors: &mut Errors) {
        errors.check(self, Some(value), rule);
    }

    /// The value must satisfy `rule` unless it is unset or empty.
    pub fn optional(self, value: &Option<String>, rule: fn(&str) -> Check, errors: &mut Errors) {
        errors.check(self, given(value), rule);
    }

    /// The value must not be empty.
    pub fn present(self, value: &str, errors: &mut Errors) {
        errors.not_empty(self, value);
    }

    /// The value must not be empty, and must satisfy `rule`.
    pub fn require(self, value: &str, rule: fn(&str) -> Check, errors: &mut Errors) {
        errors.required_name(self, value, rule);
    }

    /// The number, if set, must be between `min` and `i32::MAX`.
    pub fn at_least(self, value: Option<i64>, min: i64, errors: &mut Errors) {
        let max = i64::from(i32::MAX);
        if let Some(value) = value.filter(|value| !(min..=max).contains(value)) {
            errors.invalid(self, value, format!("must be between {min} and {max}, inclusive"));
        }
    }

    /// Forbids all but the first of the alternatives that are set, and returns whether any is.
    pub fn exclusive(self, fields: &[(&str, bool)], noun: &str, errors: &mut Errors) -> bool {
        let mut set = fields.iter().filter(|(_, set)| *set);
        let any = set.next().is_some();
        for (name, _) in set {
            self.field(name).forbid(&format!("may not specify more than 1 {noun}"), errors);
        }
        any
    }
}

impl fmt::Display for Path<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(parent) = self.parent {
            write!(f, "{parent}.")?;
        }
        f.write_str(self.name)?;
        match self.subscript {
            Subscript::None => Ok(()),
            Subscript::Index(index) => write!(f, "[{index}]"),
            Subscript::Key(key) => write!(f, "[{key}]"),
        }
    }
}

impl From<Path<'_>> for String {
    fn from(path: Path<'_>) -> Self {
        path.to_string()
    }
}

/// The value of a string field for which empty means unset.
pub(super) fn given(value: &Option<String>) -> Option<&str> {
    value.as_deref().filter(|value| !value.is_empty())
}

/// The items of an optional list, with their indices.
pub(super) fn indexed<T>(list: &Option<Vec<T>>) -> impl Iterator<Item = (usize, &T)> {
    list.iter().flatten().enumerate()
}

/// The length of an optional list.
pub(super) fn count<T>(list: &Option<Vec<T>>) -> usize {
    list.as_ref().map_or(0, Vec::len)
}
