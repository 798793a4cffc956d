//! The `label` and `annotate` commands: add, update or remove labels and annotations.

use clap::Args;
use quorate_client::{PatchOptions, PatchType};
use serde_json::{Map, Value, json};

use crate::context::{Context, Selectors};
use crate::error::{CliError, Result};
use crate::output::print;
use crate::resource::{self, reference};

/// Arguments of `quorate label` and `quorate annotate`.
#[derive(Args, Debug)]
pub struct Change {
    /// Objects (`pod NAME`, `deploy/web`), followed by KEY=VALUE to set or KEY- to remove
    #[arg(required = true, value_name = "TYPE[/NAME] [NAME…] KEY=VALUE|KEY-")]
    words: Vec<String>,
    /// Overwrite existing values
    #[arg(long)]
    overwrite: bool,
    /// Select all objects of the given types
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    selectors: Selectors,
}

impl Change {
    /// Changes `metadata.FIELD`, and prints `done` for each object.
    pub async fn run(self, context: &Context, field: &str, done: &str) -> Result<()> {
        self.selectors.check()?;
        let (objects, changes) = split(&self.words)?;
        let client = context.client()?;
        for target in resource::resolve(&client, &objects).await? {
            let kind = target.kind;
            let namespace = context.namespace_for(kind);
            let found = match target.name {
                Some(name) => vec![client.get(kind, namespace, name).await?],
                None if self.all || self.selectors.any() => {
                    self.selectors.list(&client, kind, namespace).await?
                }
                None => {
                    return Err(CliError::local("specify object names, a selector (-l) or --all"));
                }
            };
            for object in found {
                let present = &object.value["metadata"][field];
                let taken = |(key, value): &(&String, &Value)| {
                    let old = &present[key.as_str()];
                    !value.is_null() && !old.is_null() && old != *value
                };
                if let Some((key, _)) = changes.iter().find(taken).filter(|_| !self.overwrite) {
                    return Err(CliError::local(format!(
                        "'{key}' already has a value ({}), and --overwrite is false",
                        crate::json::plain(&present[key.as_str()])
                    )));
                }
                let patch = json!({"metadata": {field: changes}});
                let options = PatchOptions::default();
                let after = client
                    .patch(kind, namespace, &object.name, PatchType::Merge, &patch, &options)
                    .await?;
                let word = if after.revision == object.revision { "not changed" } else { done };
                print::line(&format!("{} {word}", reference(kind, &object.name)))?;
            }
        }
        Ok(())
    }
}

/// Objects first, changes after them.
fn split(words: &[String]) -> Result<(Vec<String>, Map<String, Value>)> {
    let is_change = |word: &String| word.contains('=') || word.ends_with('-');
    let first = words.iter().position(is_change).unwrap_or(words.len());
    let mut changes = Map::new();
    for word in &words[first..] {
        match (word.split_once('='), word.strip_suffix('-')) {
            (Some((key, value)), _) => changes.insert(key.to_owned(), json!(value)),
            (None, Some(key)) => changes.insert(key.to_owned(), Value::Null),
            (None, None) => {
                return Err(CliError::local(format!(
                    "{word:?} is neither KEY=VALUE nor KEY-; object names must come first"
                )));
            }
        };
    }
    if changes.is_empty() {
        return Err(CliError::local("at least one KEY=VALUE or KEY- is required"));
    }
    Ok((words[..first].to_vec(), changes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words() {
        let words = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
        let (objects, changes) = split(&words("pod a b x=1 y-")).unwrap();
        assert_eq!(objects, ["pod", "a", "b"]);
        assert_eq!(Value::Object(changes), json!({"x": "1", "y": null}));
        assert!(split(&words("pod a")).is_err());
        assert!(split(&words("pod a x=1 b")).is_err());
    }
}
