//! Test helpers.

use clap::Args;
use quorate_client::Object;
use serde_json::Value;

/// Parses a command's arguments, which are separated by spaces.
pub(crate) fn parse<T: Args>(line: &str) -> Result<T, clap::Error> {
    let command = T::augment_args(clap::Command::new("quorate").no_binary_name(true));
    T::from_arg_matches(&command.try_get_matches_from(line.split_whitespace())?)
}

/// The object `default/web` of this kind.
pub(crate) fn object(kind: &str, value: Value) -> Object {
    Object {
        api_version: String::new(),
        kind: kind.into(),
        namespace: "default".into(),
        name: "web".into(),
        uid: String::new(),
        revision: 1,
        value,
    }
}
