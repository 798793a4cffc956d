//! `$NAME`, `${NAME}`, `${NAME:-default}` and the other substitutions.

use super::quote;
use crate::load::Result;
use crate::load::reader::Reader;
use crate::{Diagnostic, Location};

/// How deeply substitutions may nest.
const MAX_DEPTH: usize = 32;

/// The keys whose values end up outside Secrets.
const VISIBLE_KEYS: [&str; 7] =
    ["command", "entrypoint", "healthcheck", "post_start", "pre_stop", "labels", "annotations"];
/// The last words of the names of variables that usually hold credentials.
const CREDENTIALS: [&str; 6] = ["PASSWORD", "PASSWD", "PASS", "SECRET", "TOKEN", "KEY"];

/// Gives the value of a variable.
pub type Lookup<'a, 'v> = &'a dyn Fn(&str) -> Option<&'v str>;

/// Substitutes the variables in `text`, and warns of those that are not set.
pub fn expand(
    reader: &Reader<'_>,
    text: &str,
    at: &Location,
    lookup: Lookup<'_, '_>,
) -> Result<String> {
    Expander { reader, at, lookup }.expand(text, 0)
}

struct Expander<'a, 'v> {
    reader: &'a Reader<'a>,
    at: &'a Location,
    lookup: Lookup<'a, 'v>,
}

impl Expander<'_, '_> {
    fn expand(&self, mut text: &str, depth: usize) -> Result<String> {
        if depth > MAX_DEPTH {
            let message = format!("substitutions nest more than {MAX_DEPTH} levels deep");
            return Err(Diagnostic::error(self.at, message, "use fewer levels"));
        }
        self.reader.spend(text.len())?;
        let mut result = String::new();
        while let Some((literal, rest)) = text.split_once('$') {
            result.push_str(literal);
            let (name, after_name) = split_name(rest);
            text = if let Some(rest) = rest.strip_prefix('{') {
                let end = self.closing_brace(rest)?;
                result.push_str(&self.substitute(&rest[..end], depth)?);
                &rest[end + 1..]
            } else if name.is_empty() {
                result.push('$');
                rest.strip_prefix('$').unwrap_or(rest)
            } else {
                result.push_str(&self.substitute(name, depth)?);
                after_name
            };
        }
        result.push_str(text);
        Ok(result)
    }

    /// The brace that ends a substitution. A default may hold balanced braces, or an opening one.
    fn closing_brace(&self, text: &str) -> Result<usize> {
        let mut open = 0_usize;
        for (index, byte) in text.bytes().enumerate() {
            match byte {
                b'{' => open += 1,
                b'}' if open == 0 => return Ok(index),
                b'}' => open -= 1,
                _ => {}
            }
        }
        text.rfind('}').ok_or_else(|| {
            Diagnostic::error(self.at, "`${` is not closed", "add `}`, or write `$$` for a `$`")
        })
    }

    /// The value of what is between the braces.
    fn substitute(&self, expression: &str, depth: usize) -> Result<String> {
        let (name, rest) = split_name(expression);
        let value = (self.lookup)(name);
        self.reader.spend(value.map_or(0, str::len))?;
        if value.is_some_and(|value| !value.is_empty()) && is_exposed(name, &self.at.field) {
            self.reader.warning(
                self.at,
                format!("whoever may view the project can read the value of {}", quote(name)),
                format!(
                    "pass it in `environment`, and let the container's shell expand `$${name}`"
                ),
            );
        }
        if !name.is_empty() && rest.is_empty() {
            if value.is_none() {
                self.reader.warning(
                    self.at,
                    format!("the variable {} is not set, so it is empty", quote(name)),
                    "set it in the environment or in .env (which --env-file replaces), or write `$$` for a `$`",
                );
            }
            return Ok(value.unwrap_or_default().to_owned());
        }
        // With a colon, an empty variable counts as unset.
        let (rest, value) = match rest.strip_prefix(':') {
            Some(rest) => (rest, value.filter(|value| !value.is_empty())),
            None => (rest, value),
        };
        match (rest.split_at_checked(1).filter(|_| !name.is_empty()), value) {
            (Some(("-" | "?", _)), Some(value)) => Ok(value.to_owned()),
            (Some(("-", word)), None) | (Some(("+", word)), Some(_)) => {
                self.expand(word, depth + 1)
            }
            (Some(("+", _)), None) => Ok(String::new()),
            (Some(("?", word)), None) => {
                let reason = self.expand(word, depth + 1)?;
                let colon = if reason.is_empty() { "" } else { ": " };
                Err(Diagnostic::error(
                    self.at,
                    format!("the required variable {} has no value{colon}{reason}", quote(name)),
                    "set it in the environment or in .env (which --env-file replaces)",
                ))
            }
            _ => Err(Diagnostic::error(
                self.at,
                format!("{} is not a valid substitution", quote(&format!("${{{expression}}}"))),
                "write `${NAME}`, or add `:-`, `-`, `:?`, `?`, `:+` or `+` and a text; `$$` is a `$`",
            )),
        }
    }
}

/// Whether the variable looks like a credential, and the field is not kept in a Secret.
fn is_exposed(name: &str, field: &str) -> bool {
    let is_visible = |key: &str| VISIBLE_KEYS.contains(&key);
    name.rsplit('_').next().is_some_and(|word| CREDENTIALS.contains(&word))
        && field.starts_with("services.")
        && field.split(['.', '[']).nth(2).is_some_and(is_visible)
}

/// Splits off the variable name, possibly empty, that `text` starts with.
fn split_name(text: &str) -> (&str, &str) {
    if text.starts_with(|c: char| c.is_ascii_digit()) {
        return ("", text);
    }
    text.split_at(text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len()))
}
