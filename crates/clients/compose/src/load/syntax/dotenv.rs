//! The syntax of `.env`, `env_file` and `label_file`. Messages never show a value.

use super::interpolate::{self, Lookup};
use crate::load::reader::Reader;
use crate::load::{Environment, Result};
use crate::{Diagnostic, Location};

/// What an entry of a map takes beyond its text.
const BYTES_PER_VARIABLE: usize = 2 * size_of::<String>();

/// Adds the assignments of `text` to `variables`. Substitutions and names without a value see
/// `outer` first, and then `variables`.
pub fn parse(
    reader: &Reader<'_>,
    text: &str,
    file: &Location,
    outer: Lookup<'_, '_>,
    variables: &mut Environment,
) -> Result<()> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut rest = text.as_str();
    let mut at = Location { line: 1, ..file.clone() };
    while !rest.is_empty() {
        let (assignment, after) = statement(rest, &at)?;
        if let Some((name, template)) = assignment {
            let at = Location { field: super::abbreviate(name), ..at.clone() };
            let lookup = |name: &str| outer(name).or(variables.get(name).map(String::as_str));
            let value = match template {
                Some(text) => reader.recover(interpolate::expand(reader, &text, &at, &lookup)),
                None => outer(name).map(str::to_owned),
            };
            reader.spend(BYTES_PER_VARIABLE + value.as_ref().map_or(0, String::len))?;
            variables.extend(value.map(|value| (name.to_owned(), value)));
        }
        at.line += rest[..rest.len() - after.len()].matches('\n').count();
        rest = after;
    }
    Ok(())
}

/// Like [`parse`] for `format: raw`, in which a value is the rest of its line.
pub fn parse_raw(
    reader: &Reader<'_>,
    text: &str,
    file: &Location,
    outer: Lookup<'_, '_>,
    variables: &mut Environment,
) -> Result<()> {
    for (index, line) in text.lines().map(str::trim_start).enumerate() {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (name, value) = match line.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (line, outer(line)),
        };
        if name.is_empty() || name.contains(char::is_whitespace) {
            return Err(not_an_assignment(&Location { line: index + 1, ..file.clone() }));
        }
        reader.spend(BYTES_PER_VARIABLE + value.map_or(0, str::len))?;
        variables.extend(value.map(|value| (name.to_owned(), value.to_owned())));
    }
    Ok(())
}

/// A name and its value, if it has one, in the syntax of [`interpolate`].
type Assignment<'a> = (&'a str, Option<String>);

/// Reads a line, or several for a quoted value, and returns the text after it.
fn statement<'a>(text: &'a str, at: &Location) -> Result<(Option<Assignment<'a>>, &'a str)> {
    let (whole_line, after_line) = split_line(text);
    let mut line = whole_line.trim_start();
    if line.is_empty() || line.starts_with('#') {
        return Ok((None, after_line));
    }
    if let Some(rest) = line.strip_prefix("export").filter(|rest| rest.starts_with([' ', '\t'])) {
        line = rest.trim_start();
    }
    let is_name = |c: char| c.is_alphanumeric() || "_.-[]/".contains(c);
    let (name, rest) = line.split_at(line.find(|c| !is_name(c)).unwrap_or(line.len()));
    if name.is_empty() {
        return Err(not_an_assignment(at));
    }
    let Some(value) = rest.trim_start().strip_prefix(['=', ':']) else {
        return match without_comment(rest) {
            "" => Ok((Some((name, None)), after_line)),
            _ => Err(not_an_assignment(at)),
        };
    };
    let Some(quote) = value.trim_start().chars().next().filter(|c| matches!(c, '"' | '\'')) else {
        return Ok((Some((name, Some(without_comment(value).to_owned()))), after_line));
    };
    let start = whole_line.len() - value.trim_start().len() + 1;
    let Some((template, after_quote)) = quoted(&text[start..], quote) else {
        let message = format!("the value of {} has no closing quote", super::quote(name));
        return Err(Diagnostic::error(at, message, format!("add `{quote}` at its end")));
    };
    let (trailer, after_line) = split_line(after_quote);
    if !trailer.trim_start().starts_with('#') && !trailer.trim().is_empty() {
        let message = format!("text follows the closing quote of {}", super::quote(name));
        let remedy = format!("quote the whole value, and write `\\{quote}` for a quote in it");
        return Err(Diagnostic::error(at, message, remedy));
    }
    Ok((Some((name, Some(template))), after_line))
}

fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

fn without_comment(text: &str) -> &str {
    text.split_once(" #").map_or(text, |(value, _)| value).trim()
}

/// The value up to the closing quote, and the text after that.
fn quoted(text: &str, quote: char) -> Option<(String, &str)> {
    let mut template = String::new();
    let mut chars = text.chars();
    loop {
        let literal = match chars.next()? {
            c if c == quote => return Some((template, chars.as_str())),
            '$' if quote == '"' => {
                template.push('$');
                continue;
            }
            '\\' => match (chars.next()?, quote) {
                (c, _) if c == quote => c,
                ('a', '"') => '\x07',
                ('b', '"') => '\x08',
                ('f', '"') => '\x0c',
                ('n', '"') => '\n',
                ('r', '"') => '\r',
                ('t', '"') => '\t',
                ('v', '"') => '\x0b',
                (c @ ('\\' | '$'), '"') => c,
                ('0', '"') if octal(chars.as_str()).is_some() => {
                    let (c, rest) = octal(chars.as_str())?;
                    chars = rest.chars();
                    c
                }
                (c, _) => {
                    template.push('\\');
                    c
                }
            },
            c => c,
        };
        if literal == '$' {
            template.push('$');
        }
        template.push(literal);
    }
}

/// The character that three octal digits stand for, and the text after them.
fn octal(text: &str) -> Option<(char, &str)> {
    let (digits, rest) = text.split_at_checked(3).filter(|(digits, _)| !digits.starts_with('+'))?;
    Some((u8::from_str_radix(digits, 8).ok()?.into(), rest))
}

fn not_an_assignment(at: &Location) -> Diagnostic {
    Diagnostic::error(
        at,
        "the line is not an assignment",
        "write `NAME=value` with no space in the name, or start a comment with `#`",
    )
}
