//! Output formats (`-o`): tables, JSON, YAML, names, JSONPath and custom columns.

#[macro_use]
mod stderr;

pub mod columns;
pub mod escape;
pub mod hints;
pub mod print;
pub mod progress;
pub mod size;
pub mod table;

use std::str::FromStr;

use clap::ValueEnum;
use quorate_objects::jsonpath::JsonPath;
use serde::Serialize;

use self::columns::Columns;
use crate::error::Result;

/// The value of `-o` for a command that prints text or JSON.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum JsonFormat {
    Json,
}

/// The value of `-o` for a command that prints text, JSON or YAML.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum DataFormat {
    Json,
    Yaml,
}

impl DataFormat {
    pub fn print(self, value: &impl Serialize) -> Result<()> {
        match self {
            Self::Json => print::json(value),
            Self::Yaml => print::yaml(value),
        }
    }
}

/// The value of `-o` for a command that prints objects.
#[derive(Clone, Debug, PartialEq)]
pub enum Format {
    /// Table with more columns.
    Wide,
    Json,
    Yaml,
    /// `pod/web`
    Name,
    /// `jsonpath=TEMPLATE`
    JsonPath(JsonPath),
    /// `custom-columns=HEADING:.path,…`
    Columns(Columns),
}

/// Why the value of `-o` is invalid.
#[derive(PartialEq, Debug, thiserror::Error)]
pub enum FormatError {
    #[error(
        "unable to match a printer suitable for the output format {0:?}, allowed formats \
         are: custom-columns, json, jsonpath, name, wide, yaml"
    )]
    Unknown(String),
    #[error("{0:?} is not HEADING:.path in custom-columns")]
    Column(String),
    #[error("{0}")]
    JsonPath(String),
}

impl FromStr for Format {
    type Err = FormatError;

    fn from_str(text: &str) -> Result<Self, FormatError> {
        match text {
            "wide" => return Ok(Self::Wide),
            "json" => return Ok(Self::Json),
            "yaml" => return Ok(Self::Yaml),
            "name" => return Ok(Self::Name),
            _ => {}
        }
        if let Some(template) = text.strip_prefix("jsonpath=") {
            return template.parse().map(Self::JsonPath).map_err(FormatError::JsonPath);
        }
        if let Some(columns) = text.strip_prefix("custom-columns=") {
            return columns.parse().map(Self::Columns);
        }
        Err(FormatError::Unknown(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats() {
        assert_eq!("wide".parse(), Ok(Format::Wide));
        assert!(matches!("jsonpath={.a}".parse(), Ok(Format::JsonPath(_))));
        assert!("xml".parse::<Format>().unwrap_err().to_string().contains("allowed formats"));
        assert!("jsonpath={.a".parse::<Format>().is_err());
    }
}
