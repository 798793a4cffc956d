//! Query parameters: parsing and validation.

use std::str::FromStr;

use axum::http::Uri;
use quorate_objects::{FieldError, FieldSelector, FieldValidation, Selector};
use quorate_registry::RegistryError;
use quorate_serve::kubernetes_status::{Result, StatusError};

/// The decoded query string.
#[derive(Clone, Debug, Default)]
pub(crate) struct Query(Vec<(String, String)>);

impl Query {
    pub fn of(uri: &Uri) -> Self {
        let text = uri.query().unwrap_or_default().as_bytes();
        Self(form_urlencoded::parse(text).into_owned().collect())
    }

    /// The first non-empty value of a parameter.
    pub fn get(&self, name: &str) -> Option<&str> {
        let mut given = self.0.iter().filter(|(key, value)| key == name && !value.is_empty());
        given.next().map(|(_, value)| value.as_str())
    }

    /// Replaces each value of a parameter with the result of `change`.
    pub fn change(&mut self, name: &str, change: impl Fn(&str) -> String) {
        for (_, value) in self.0.iter_mut().filter(|(key, _)| key == name) {
            *value = change(value);
        }
    }

    /// All values of a parameter.
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Parses a parameter, if present. `what` describes the expected type in the error.
    ///
    /// # Errors
    /// 400 if the value does not parse.
    pub fn parse<T: FromStr>(&self, name: &str, what: &str) -> Result<Option<T>> {
        let parse = |text: &str| {
            text.parse().map_err(|_| {
                StatusError::bad_request(format!(
                    "the parameter {name} is not a valid {what}: {text:?}"
                ))
            })
        };
        self.get(name).map(parse).transpose()
    }

    /// A boolean parameter: false if absent, true if present without a value.
    ///
    /// # Errors
    /// 400 if the value is not a boolean.
    pub fn flag(&self, name: &str) -> Result<bool> {
        Ok(self.maybe_flag(name)?.unwrap_or(false))
    }

    /// Like [`Self::flag`], but returns `None` if the parameter is absent.
    pub fn maybe_flag(&self, name: &str) -> Result<Option<bool>> {
        match self.all(name).next() {
            None => Ok(None),
            Some("" | "1" | "t" | "T" | "true" | "True" | "TRUE") => Ok(Some(true)),
            Some("0" | "f" | "F" | "false" | "False" | "FALSE") => Ok(Some(false)),
            Some(other) => Err(StatusError::bad_request(format!(
                "the parameter {name} is neither true nor false: {other:?}"
            ))),
        }
    }

    /// # Errors
    /// If the label or field selector is invalid.
    pub fn selectors(&self) -> Result<(Selector, FieldSelector)> {
        let labels = Selector::parse(self.get("labelSelector").unwrap_or_default());
        let fields = FieldSelector::parse(self.get("fieldSelector").unwrap_or_default());
        Ok((labels.map_err(RegistryError::from)?, fields.map_err(RegistryError::from)?))
    }

    /// # Errors
    /// If `dryRun` has a value other than `All`.
    pub fn dry_run(&self, kind: &str) -> Result<bool> {
        let values: Vec<&str> = self.all("dryRun").filter(|value| !value.is_empty()).collect();
        dry_run(kind, &values)
    }

    /// # Errors
    /// If `fieldValidation` is not `Ignore`, `Warn` or `Strict`.
    pub fn validation(&self) -> Result<FieldValidation> {
        match self.get("fieldValidation") {
            None | Some("Warn") => Ok(FieldValidation::Warn),
            Some("Strict") => Ok(FieldValidation::Strict),
            Some("Ignore") => Ok(FieldValidation::Ignore),
            Some(other) => {
                let supported = ["Ignore", "Warn", "Strict"];
                let error = FieldError::not_supported("fieldValidation", other, &supported);
                Err(StatusError::invalid("CreateOptions.meta.k8s.io", "", error))
            }
        }
    }
}

/// Parses the `dryRun` list, whose only valid value is `All`.
pub(crate) fn dry_run(kind: &str, values: &[&str]) -> Result<bool> {
    if let Some(other) = values.iter().find(|value| **value != "All") {
        let error = FieldError::not_supported("dryRun", other, &["All"]);
        return Err(StatusError::invalid(kind, "", error));
    }
    Ok(!values.is_empty())
}

#[cfg(test)]
#[path = "query_test.rs"]
mod tests;
