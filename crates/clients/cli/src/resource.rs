//! Resource argument parser: `pods`, `pods,svc`, `deploy/web`, `pod a b`, `all`.

use quorate_client::Client;
use quorate_objects::{Kind, kinds};
use serde_json::Value;

use crate::error::{CliError, Result};

/// A kind, and one of its objects or all of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Target<'a> {
    pub kind: &'static Kind,
    /// `None`: all that the selector leaves.
    pub name: Option<&'a str>,
}

/// Parses the arguments of verbs that work on built-in kinds only.
///
/// # Errors
/// When a kind is unknown, or types and names are mixed.
pub fn parse(args: &[String]) -> Result<Vec<Target<'_>>> {
    let mut targets = Vec::new();
    for (word, names) in words(args)? {
        add(&mut targets, &expand(word, args)?, &names);
    }
    Ok(targets)
}

/// [`parse`] for verbs that also work on custom resources. Only a type that is not built in costs
/// a request.
///
/// # Errors
/// As [`parse`], and when discovery fails.
pub async fn resolve<'a>(client: &Client, args: &'a [String]) -> Result<Vec<Target<'a>>> {
    let mut targets = Vec::new();
    for (word, names) in words(args)? {
        let kinds = match expand(word, args) {
            // A CRD takes precedence over our own kind of the same name.
            Ok(kinds) if !kinds.iter().any(|kind| kind.is_own()) => kinds,
            _ => match client.find_resource(word).await? {
                Some(kind) => vec![kind],
                // Discovery has run, so a category of custom resources is known now.
                None => expand(word, args)?,
            },
        };
        add(&mut targets, &kinds, &names);
    }
    Ok(targets)
}

/// Each type as it is written, with the names that go with it.
fn words(args: &[String]) -> Result<Vec<(&str, Vec<&str>)>> {
    let Some((types, names)) = args.split_first() else {
        return Err(CliError::local(
            "you must specify the type of resource to work on, such as \"pods\" or \"deploy/NAME\"",
        ));
    };
    if has_slash(args) {
        return args.iter().map(|arg| slashed(arg)).collect();
    }
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    Ok(types.split(',').filter(|word| !word.is_empty()).map(|word| (word, names.clone())).collect())
}

fn has_slash(args: &[String]) -> bool {
    args.iter().any(|arg| arg.contains('/'))
}

/// Adds the targets that are not there yet.
fn add<'a>(targets: &mut Vec<Target<'a>>, kinds: &[&'static Kind], names: &[&'a str]) {
    let names: Vec<_> =
        if names.is_empty() { vec![None] } else { names.iter().copied().map(Some).collect() };
    let all = kinds.iter().flat_map(|&kind| names.iter().map(move |&name| Target { kind, name }));
    let new: Vec<_> = all.filter(|target| !targets.contains(target)).collect();
    targets.extend(new);
}

fn slashed(arg: &str) -> Result<(&str, Vec<&str>)> {
    match arg.split_once('/') {
        Some((kind, name)) if !kind.is_empty() && !name.is_empty() && !name.contains('/') => {
            Ok((kind, vec![name]))
        }
        Some(_) => Err(CliError::local(format!(
            "arguments in resource/name form may not have more than one slash, \
             and both parts are required: {arg:?}"
        ))),
        None => Err(CliError::local(
            "there is no need to specify a resource type as a separate argument when passing \
             arguments in resource/name form (e.g. 'quorate get resource/<resource_name>' \
             instead of 'quorate get resource resource/<resource_name>'",
        )),
    }
}

/// A kind or, unless `args` are in TYPE/NAME form, all kinds of a category such as `all`. A CRD
/// cannot extend a built-in category, so `delete all` deletes no custom resources.
fn expand(word: &str, args: &[String]) -> Result<Vec<&'static Kind>> {
    let mut category = kinds();
    category.retain(|kind| kind.categories.contains(&word));
    if category.iter().any(|kind| !kind.is_custom()) {
        category.retain(|kind| !kind.is_custom());
    }
    if category.is_empty() || has_slash(args) { Ok(vec![by_name(word)?]) } else { Ok(category) }
}

/// Finds a kind by any of its names.
///
/// # Errors
/// When there is none.
pub fn by_name(word: &str) -> Result<&'static Kind> {
    Kind::by_resource(word).ok_or_else(|| unknown_type(word))
}

/// [`by_name`], including custom resources.
///
/// # Errors
/// When there is none, or discovery fails.
pub async fn find(client: &Client, word: &str) -> Result<&'static Kind> {
    client.find_resource(word).await?.ok_or_else(|| unknown_type(word))
}

fn unknown_type(word: &str) -> CliError {
    CliError::local(format!("the server doesn't have a resource type {word:?}"))
}

/// `pod/web`, `deployment.apps/web`: how messages name an object.
#[must_use]
pub fn reference(kind: &Kind, name: &str) -> String {
    format!("{}/{name}", qualified(kind))
}

/// `pod`, `deployment.apps`
pub(crate) fn qualified(kind: &Kind) -> String {
    let dot = if kind.group.is_empty() { "" } else { "." };
    format!("{}{dot}{}", kind.singular, kind.group)
}

/// The API group and the kind of an object.
#[must_use]
pub fn group_and_kind(value: &Value) -> (&str, &str) {
    let api_version = crate::json::text(value, "/apiVersion");
    (api_version.rsplit_once('/').map_or("", |(group, _)| group), crate::json::text(value, "/kind"))
}

/// The kind of an object in any of its versions.
///
/// # Errors
/// When it is none that is served.
pub fn kind_of(value: &Value) -> Result<&'static Kind> {
    let api_version = crate::json::text(value, "/apiVersion");
    let (group, kind) = group_and_kind(value);
    kinds::find(|known| known.group == group && known.kind == kind).ok_or_else(|| {
        CliError::local(format!("no matches for kind {kind:?} in version {api_version:?}"))
    })
}

/// Whether this names the workload of the Traefik addon.
pub(crate) fn is_traefik(namespace: &str, name: &str) -> bool {
    namespace == "traefik" && name == "traefik"
}

#[cfg(test)]
#[path = "resource_test.rs"]
mod tests;
