//! Top-level networks, volumes, configs and secrets.

use super::fields::{Fields, boolean, string};
use super::unsupported;
use crate::load::Result;
use crate::load::syntax::quote;
use crate::load::tree::Tree;
use crate::model::{FileObject, FileSource, Network, Volume};

/// A network, if it is in use.
pub fn network(fields: &Fields<'_>) -> Option<Network> {
    let (name, external) = identity(fields);
    fields.unsupported(unsupported::NETWORK);
    let network = Network {
        name,
        external,
        internal: fields.flag("internal"),
        labels: fields.dictionary("labels"),
        origin: fields.origin(),
    };
    fields.in_use.then_some(network)
}

pub fn volume(fields: &Fields<'_>) -> Volume {
    let (name, external) = identity(fields);
    let volume = Volume {
        name,
        external,
        driver: fields.string("driver").filter(|driver| driver != "local"),
        driver_opts: fields.dictionary("driver_opts"),
        labels: fields.dictionary("labels"),
        origin: fields.origin(),
    };
    let creates = volume.driver.is_some() || !volume.driver_opts.is_empty();
    if external && (creates || !volume.labels.is_empty()) {
        fields.reader.error(
            volume.origin.at("external"),
            "an external volume is not created, so it cannot have a driver, options or labels",
            "keep only `name` and `external`",
        );
    }
    volume
}

/// A config, if it is in use.
pub fn config(fields: &Fields<'_>) -> Option<FileObject> {
    let content = fields.child("content").map(|tree| string(tree).map(FileSource::Content));
    file_object(fields, content, "`file`, `content`, `environment` and `external`")
}

/// A secret, if it is in use.
pub fn secret(fields: &Fields<'_>) -> Option<FileObject> {
    file_object(fields, None, "`file`, `environment` and `external`")
}

fn file_object(
    fields: &Fields<'_>,
    content: Option<Result<FileSource>>,
    keys: &str,
) -> Option<FileObject> {
    let (name, external) = identity(fields);
    fields.unsupported(unsupported::FILE_OBJECT);
    let sources = [
        content,
        fields.child("file").map(|tree| tree.path().map(FileSource::File)),
        fields.child("environment").map(|tree| variable(fields, tree).map(FileSource::Content)),
        external.then_some(Ok(FileSource::External)),
    ];
    let mut sources = sources.into_iter().flatten();
    let source = match (sources.next(), sources.next()) {
        (Some(source), None) => source,
        (None, _) => Err(fields.tree.error("it has no contents", format!("set one of {keys}"))),
        _ => Err(fields.tree.error("it has several sources", format!("set only one of {keys}"))),
    };
    // After an error the definition still exists for the services that refer to it.
    let source = fields.reader.recover(source).unwrap_or(FileSource::External);
    let labels = fields.dictionary("labels");
    fields.in_use.then(|| FileObject { name, source, labels, origin: fields.origin() })
}

fn variable(fields: &Fields<'_>, tree: &Tree) -> Result<String> {
    let name = tree.text()?;
    let value = tree.scope.variable(name);
    if value.is_none() {
        let message = format!("the variable {} is not set", quote(name));
        fields.report_if_used(
            tree.error(message, "set it in the environment or in .env (which --env-file replaces)"),
        );
    }
    let value = value.unwrap_or_default();
    fields.reader.spend(value.len())?;
    Ok(value.to_owned())
}

/// `name` and `external`, including the older `external: {name: NAME}`.
fn identity(fields: &Fields<'_>) -> (Option<String>, bool) {
    let name = fields.string("name");
    let identity = fields.get("external", |tree| {
        if !tree.is_map() {
            return Ok((name.clone(), boolean(tree)?));
        }
        match (&name, fields.nested(tree, |fields| Ok(fields.string("name")))?) {
            (Some(name), Some(other)) if *name != other => {
                Err(tree.error("`external.name` differs from `name`", "write `external: true`"))
            }
            (_, other) => Ok((other.or_else(|| name.clone()), true)),
        }
    });
    identity.unwrap_or((name, false))
}
