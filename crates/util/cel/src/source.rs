//! Parser front end: bounds an expression before it is parsed, and isolates the parser.

use std::fmt::Write as _;

use cel::parser::Parser;

use super::{Program, shortened, tree};

const MAX_BYTES: usize = 16 << 10;
const MAX_BRACKETS: usize = 32;
/// The parser recurses once for each operator of a chain. Only the pages in use take memory.
const PARSER_STACK_BYTES: usize = 64 << 20;

/// Checks the limits, and rewrites what the parser misreads: `!!` and quotes within strings.
pub(super) fn normalize(expression: &str) -> Result<String, String> {
    if expression.len() > MAX_BYTES {
        return Err(format!("the expression is longer than {MAX_BYTES} bytes"));
    }
    let mut out = String::with_capacity(expression.len());
    let mut rest = expression;
    let mut depth = 0_usize;
    while let Some(next) = rest.chars().next() {
        if rest.starts_with("//") {
            rest = rest.find('\n').map_or("", |end| &rest[end..]);
            continue;
        }
        if matches!(next, '"' | '\'') {
            rest = copy_string(rest, next, &mut out)?;
            continue;
        }
        rest = &rest[next.len_utf8()..];
        match next {
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' => depth = depth.saturating_sub(1),
            '!' if out.trim_end().ends_with('!') => {
                out.truncate(out.trim_end().len() - 1);
                out.push(' ');
                continue;
            }
            '-' if out.trim_end().ends_with('-') => {
                return Err("consecutive minus signs are not supported; add parentheses".into());
            }
            _ => {}
        }
        if depth > MAX_BRACKETS {
            return Err(format!("brackets are nested more than {MAX_BRACKETS} deep"));
        }
        out.push(next);
    }
    Ok(out)
}

/// Copies the literal at the start of `text` as a plain, double-quoted one. Returns what follows.
fn copy_string<'a>(text: &'a str, quote: char, out: &mut String) -> Result<&'a str, String> {
    let triple = quote.to_string().repeat(3);
    let delimiter = if text.starts_with(&triple) { &triple[..] } else { &triple[..1] };
    let raw = out.ends_with(['r', 'R']);
    if raw {
        out.pop();
    }
    out.push('"');
    let mut rest = &text[delimiter.len()..];
    loop {
        if let Some(after) = rest.strip_prefix(delimiter) {
            out.push('"');
            return Ok(after);
        }
        let mut chars = rest.chars();
        let unterminated = "a string is not terminated";
        let mut next = chars.next().ok_or(unterminated)?;
        let escaped = next == '\\' && !raw;
        if escaped {
            next = chars.next().ok_or(unterminated)?;
        }
        if matches!(next, '"' | '\'' | '\\' | '\n' | '\r') {
            let _ = write!(out, "\\x{:02x}", u32::from(next));
        } else {
            out.extend(escaped.then_some('\\'));
            out.push(next);
        }
        rest = chars.as_str();
    }
}

/// Parses on a thread with a large stack. The outer error is transient and must not be cached.
pub(super) fn parse(text: String) -> Result<Result<Program, String>, String> {
    let work = move || match Parser::new().enable_optional_syntax(true).parse(&text) {
        Ok(expression) => tree::lower(&expression),
        Err(failure) => Err(match failure.errors.first() {
            Some(error) => shortened(format!("{}:{}: {}", error.pos.0, error.pos.1, error.msg)),
            None => "Syntax error".to_owned(),
        }),
    };
    let builder = std::thread::Builder::new().name("cel-parser".into());
    let thread = builder.stack_size(PARSER_STACK_BYTES).spawn(work);
    let thread = thread.map_err(|error| format!("failed to start the parser: {error}"))?;
    // The parser panics on some malformed input.
    Ok(thread.join().unwrap_or_else(|_| Err("Syntax error".to_owned())))
}
