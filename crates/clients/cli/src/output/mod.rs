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

impl FromStr for Format {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match (text, text.split_once('=')) {
            ("wide", _) => Ok(Self::Wide),
            ("json", _) => Ok(Self::Json),
            ("yaml", _) => Ok(Self::Yaml),
            ("name", _) => Ok(Self::Name),
            (_, Some(("jsonpath", template))) => template.parse().map(Self::JsonPath),
            (_, Some(("custom-columns", columns))) => columns.parse().map(Self::Columns),
            _ => Err(format!(
                "unable to match a printer suitable for the output format {text:?}, allowed formats \
                 are: custom-columns, json, jsonpath, name, wide, yaml"
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats() {
        assert_eq!("wide".parse(), Ok(Format::Wide));
        assert!(matches!("jsonpath={.a}".parse(), Ok(Format::JsonPath(_))));
        assert!("xml".parse::<Format>().unwrap_err().contains("allowed formats"));
        assert!("jsonpath={.a".parse::<Format>().is_err());
    }
}
