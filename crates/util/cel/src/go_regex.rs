//! Translator from Go's regular expression syntax (RE2), in which CRDs are written, to that of
//! `regex-syntax`.
//!
//! In Go, `\d`, `\w`, `\s` and `\b` are ASCII only, `\Q…\E` quotes, a brace that starts no
//! repetition is a literal, and classes have no nesting and no set operators. Invalid syntax is
//! passed on for the parser to report.

/// One character or escape sequence, translated.
enum Atom {
    /// A single character, which may bound a range.
    Character(String),
    /// A class or an assertion.
    Other(String),
}

impl Atom {
    fn literal(character: char) -> Self {
        Self::Character(regex_syntax::escape(character.encode_utf8(&mut [0; 4])))
    }

    fn text(&self) -> &str {
        let (Self::Character(text) | Self::Other(text)) = self;
        text
    }
}

/// Returns a pattern that matches what `pattern` matches in Go.
pub(super) fn translate(pattern: &str) -> String {
    let (mut rest, mut out) = (pattern, String::with_capacity(pattern.len()));
    while let Some(character) = next(&mut rest) {
        match character {
            '\\' if rest.starts_with('Q') => {
                let (quoted, after) = rest[1..].split_once("\\E").unwrap_or((&rest[1..], ""));
                out.push_str(&regex_syntax::escape(quoted));
                rest = after;
            }
            '\\' => out.push_str(escape(&mut rest).text()),
            '[' => class(&mut rest, &mut out),
            '{' if !is_repetition(rest) => out.push_str("\\{"),
            other => out.push(other),
        }
    }
    out
}

fn next(rest: &mut &str) -> Option<char> {
    let character = rest.chars().next()?;
    *rest = &rest[character.len_utf8()..];
    Some(character)
}

/// Takes up to `limit` characters.
fn take<'a>(rest: &mut &'a str, limit: usize, wanted: impl Fn(char) -> bool) -> &'a str {
    let length = rest.chars().take(limit).take_while(|c| wanted(*c)).map(char::len_utf8).sum();
    let (taken, after) = rest.split_at(length);
    *rest = after;
    taken
}

/// Whether `n}`, `n,}` or `n,m}` follows an opening brace.
fn is_repetition(mut rest: &str) -> bool {
    if take(&mut rest, usize::MAX, |c| c.is_ascii_digit()).is_empty() {
        return false;
    }
    let rest = rest.strip_prefix(',').unwrap_or(rest);
    rest.trim_start_matches(|c: char| c.is_ascii_digit()).starts_with('}')
}

/// Translates what follows a backslash.
fn escape(rest: &mut &str) -> Atom {
    let other = |text: &str| Atom::Other(text.to_owned());
    let octal = take(rest, 3, |c| c.is_digit(8));
    match u32::from_str_radix(octal, 8) {
        Ok(code) if code == 0 || octal.len() > 1 => {
            return Atom::Character(format!("\\x{{{code:x}}}"));
        }
        // A backreference, which neither syntax supports.
        Ok(_) => return Atom::Other(format!("\\{octal}")),
        Err(_) => {}
    }
    match next(rest) {
        None => other("\\"),
        Some('d') => other("[0-9]"),
        Some('D') => other("[^0-9]"),
        Some('w') => other("[0-9A-Za-z_]"),
        Some('W') => other("[^0-9A-Za-z_]"),
        Some('s') => other(r"[\t\n\f\r\x20]"),
        Some('S') => other(r"[^\t\n\f\r\x20]"),
        Some('b') => other(r"(?-u:\b)"),
        Some('B') => other(r"(?-u:\B)"),
        Some(letter @ ('p' | 'P')) => {
            let name = argument(rest, 1);
            Atom::Other(match name.strip_prefix("{^") {
                Some(name) if letter == 'p' => format!("\\P{{{name}"),
                Some(name) => format!("\\p{{{name}"),
                None => format!("\\{letter}{name}"),
            })
        }
        Some('x') => Atom::Character(format!("\\x{}", argument(rest, 2))),
        // Not Go's, but stored CRDs may use it.
        Some('u') => Atom::Character(format!("\\u{}", argument(rest, 4))),
        Some(letter) if letter.is_ascii_alphanumeric() => Atom::Character(format!("\\{letter}")),
        Some(' ') => Atom::Character(r"\x20".to_owned()),
        Some(punctuation) => Atom::literal(punctuation),
    }
}

/// The argument of an escape: text in braces, or else `length` characters.
fn argument<'a>(rest: &mut &'a str, length: usize) -> &'a str {
    if !rest.starts_with('{') {
        return take(rest, length, |_| true);
    }
    let (taken, after) = rest.split_at(rest.find('}').map_or(rest.len(), |close| close + 1));
    *rest = after;
    taken
}

/// Translates what follows the opening bracket of a class.
fn class(rest: &mut &str, out: &mut String) {
    out.push('[');
    out.push_str(take(rest, 1, |c| c == '^'));
    let mut first = true;
    loop {
        if !std::mem::take(&mut first) && !take(rest, 1, |c| c == ']').is_empty() {
            out.push(']');
            return;
        }
        let Some(low) = class_item(rest) else { return };
        out.push_str(low.text());
        if matches!(low, Atom::Character(_))
            && let Some(mut after) = rest.strip_prefix('-')
            && !after.starts_with(']')
            && let Some(Atom::Character(high)) = class_item(&mut after)
        {
            out.push('-');
            out.push_str(&high);
            *rest = after;
        }
    }
}

fn class_item(rest: &mut &str) -> Option<Atom> {
    if let Some(mut after) = rest.strip_prefix("[:") {
        let name = take(&mut after, 8, |c| c == '^' || c.is_ascii_lowercase());
        if let Some(after) = after.strip_prefix(":]") {
            *rest = after;
            return Some(Atom::Other(format!("[:{name}:]")));
        }
    }
    Some(match next(rest)? {
        '\\' => escape(rest),
        other => Atom::literal(other),
    })
}

#[cfg(test)]
#[path = "go_regex_test.rs"]
mod tests;
