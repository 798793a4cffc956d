//! `environment` and `labels`, and the files that add to them.

use std::path::PathBuf;

use super::fields::{Fields, boolean, unique};
use crate::load::syntax::dotenv;
use crate::load::tree::Tree;
use crate::load::{Environment, Result};

/// An entry of `env_file` or `label_file`.
struct Source {
    path: PathBuf,
    required: bool,
    raw: bool,
    entry: Tree,
}

/// `environment` over `env_file`.
pub fn variables(fields: &Fields<'_>) -> Environment {
    let own = fields.variables("environment");
    let assigned = own.iter().filter_map(|(name, value)| Some((name.clone(), value.clone()?)));
    let mut assigned = assigned.collect();
    let mut variables = read_files(fields, "env_file", &assigned);
    variables.retain(|name, _| !own.contains_key(name));
    variables.append(&mut assigned);
    variables
}

/// `labels` over `label_file`.
pub fn labels(fields: &Fields<'_>) -> Environment {
    let mut labels = read_files(fields, "label_file", &Environment::new());
    labels.extend(fields.dictionary("labels"));
    labels
}

/// Reads the files under `key`. They see the project's variables, and then `own`.
fn read_files(fields: &Fields<'_>, key: &'static str, own: &Environment) -> Environment {
    let reader = fields.reader;
    let sources = unique(fields.list(key, |tree| source(fields, tree)), |entry| entry.path.clone());
    let mut variables = Environment::new();
    for Source { path, required, raw, entry } in sources {
        if !fields.in_use || (!required && reader.is_missing(&path)) {
            continue;
        }
        let parse = if raw { dotenv::parse_raw } else { dotenv::parse };
        let outer = |name: &str| entry.scope.variable(name).or(own.get(name).map(String::as_str));
        let parsed = reader
            .text(&path, &entry.at)
            .and_then(|text| parse(reader, &text, &reader.locate(&path), &outer, &mut variables));
        reader.recover(parsed);
    }
    variables
}

fn source(fields: &Fields<'_>, tree: &Tree) -> Result<Source> {
    if !tree.is_map() {
        return Ok(Source { path: tree.path()?, required: true, raw: false, entry: tree.clone() });
    }
    fields.nested(tree, |fields| {
        let required = fields.get("required", boolean).unwrap_or(true);
        let raw = fields.choice("format", &[("raw", true)]).unwrap_or(false);
        Ok(Source { path: fields.require("path", Tree::path)?, required, raw, entry: tree.clone() })
    })
}
