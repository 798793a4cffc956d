//! Escaping of control characters, so that text from users cannot drive a terminal or forge a line.

use std::borrow::Cow;

/// Escapes every control character, line breaks and tabs included, as in `\n` and `\u{1b}`.
#[must_use]
pub fn line(text: &str) -> Cow<'_, str> {
    escape(text, is_control)
}

/// Like [`line`], but keeps line feeds and tabs.
#[must_use]
pub fn text(text: &str) -> Cow<'_, str> {
    escape(text, |c| is_control(c) && !matches!(c, '\n' | '\t'))
}

/// C0 and C1 controls, Unicode's line separators, and the characters that reorder text.
fn is_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn escape(text: &str, needs_escape: impl Fn(char) -> bool) -> Cow<'_, str> {
    if !text.chars().any(&needs_escape) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if needs_escape(c) {
            escaped.extend(c.escape_default());
        } else {
            escaped.push(c);
        }
    }
    Cow::Owned(escaped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        let given = "é\x1b[2J\u{9b}\u{202e}\r\n\t\"";
        assert_eq!(line(given), r#"é\u{1b}[2J\u{9b}\u{202e}\r\n\t""#);
        assert_eq!(text(given), "é\\u{1b}[2J\\u{9b}\\u{202e}\\r\n\t\"");
        assert_eq!(text(&line(given)), line(given), "escaping twice changes nothing");
    }
}
