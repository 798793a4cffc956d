//! YAML complexity check: bounds the work of libyaml's scanner before any input reaches it.
//!
//! The scanner reads a whole document before any of our limits apply. Its time per token is
//! proportional to the number of open `[` and `{`, and its time per tag to the number of `%TAG`
//! directives.
//!
//! Whether a bracket opens a collection or is plain text depends on indentation, which only a full
//! parser knows. Inside a collection, however, the syntax is simple. So the check assumes that
//! every bracket may open one, follows all these interpretations at once, and keeps the greatest
//! depth for each lexer state.

/// Sum of the depths of all tokens: 10,000 unclosed brackets, or a million tokens at depth 50.
const MAX_WORK: usize = 50_000_000;
/// All `%TAG` directives together.
const MAX_DIRECTIVE_BYTES: usize = 1024;

const BREAKS: [char; 5] = ['\n', '\r', '\u{85}', '\u{2028}', '\u{2029}'];

/// Where libyaml's lexer is inside a flow collection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    BetweenTokens,
    Plain,
    PlainAfterBlank,
    PlainAfterColon,
    SingleQuoted,
    DoubleQuoted,
    Escape,
    Comment,
    Anchor,
    TagStart,
    Tag,
    VerbatimTag,
}

impl State {
    /// The state after a character, and the change in depth. After a syntax error anything will do.
    fn next(self, c: char, first_in_line: bool) -> (Self, isize) {
        let blank = c == ' ' || c == '\t' || BREAKS.contains(&c);
        let state = match (self, c) {
            (Self::SingleQuoted, '\'') | (Self::DoubleQuoted, '"') => Self::BetweenTokens,
            (Self::DoubleQuoted, '\\') => Self::Escape,
            (Self::Escape, _) => Self::DoubleQuoted,
            (Self::Comment, _) if BREAKS.contains(&c) => Self::BetweenTokens,
            (Self::TagStart, '<') => Self::VerbatimTag,
            (Self::VerbatimTag, '>') => Self::BetweenTokens,
            (Self::SingleQuoted | Self::DoubleQuoted | Self::Comment | Self::VerbatimTag, _) => {
                self
            }
            (_, '[' | '{') => return (Self::BetweenTokens, 1),
            (_, ']' | '}') => return (Self::BetweenTokens, -1),
            (_, ',') => Self::BetweenTokens,
            (Self::Plain | Self::PlainAfterBlank, _) if blank => Self::PlainAfterBlank,
            _ if blank => Self::BetweenTokens,
            (Self::TagStart | Self::Tag, _) => Self::Tag,
            (Self::BetweenTokens | Self::PlainAfterBlank, '#') => Self::Comment,
            (Self::BetweenTokens | Self::Anchor, '?' | ':') => Self::BetweenTokens,
            (Self::BetweenTokens, '\u{feff}') if first_in_line => self,
            (Self::BetweenTokens, '\'') => Self::SingleQuoted,
            (Self::BetweenTokens, '"') => Self::DoubleQuoted,
            (Self::BetweenTokens, '!') => Self::TagStart,
            (Self::BetweenTokens, '&' | '*') | (Self::Anchor, _) => Self::Anchor,
            (_, ':') => Self::PlainAfterColon,
            _ => Self::Plain,
        };
        (state, 0)
    }
}

/// Checks that libyaml can scan a text quickly.
///
/// # Errors
/// What makes it too expensive.
pub(crate) fn check(text: &str) -> Result<(), String> {
    let directives = text.split(BREAKS).filter(|line| line.starts_with("%TAG"));
    if directives.map(str::len).sum::<usize>() > MAX_DIRECTIVE_BYTES {
        return Err(format!("%TAG directives are longer than {MAX_DIRECTIVE_BYTES} bytes"));
    }
    // The greatest depth in each state that some reading is in.
    let (mut readings, mut following) =
        (Vec::<(State, usize)>::new(), Vec::<(State, usize)>::new());
    let (mut work, mut line, mut first_in_line) = (0, 1, true);
    for c in text.chars() {
        let opened = matches!(c, '[' | '{').then_some((State::BetweenTokens, 1));
        let continued = readings.drain(..).map(|(state, depth)| {
            let (state, change) = state.next(c, first_in_line);
            (state, depth.saturating_add_signed(change))
        });
        for (state, depth) in continued.chain(opened).filter(|(_, depth)| *depth > 0) {
            match following.iter_mut().find(|(other, _)| *other == state) {
                Some((_, greatest)) => *greatest = depth.max(*greatest),
                None => following.push((state, depth)),
            }
        }
        std::mem::swap(&mut readings, &mut following);
        // Between two of these there are at most three other tokens: anchor, tag and scalar.
        if matches!(c, '[' | '{' | ']' | '}' | ',' | ':' | '?') {
            work += readings.iter().map(|(_, depth)| *depth).max().unwrap_or(0);
        }
        if work > MAX_WORK {
            return Err(format!(
                "too many '[' and '{{' are open at line {line}; if they are text, send JSON instead"
            ));
        }
        line += usize::from(c == '\n');
        first_in_line = BREAKS.contains(&c);
    }
    Ok(())
}

#[cfg(test)]
#[path = "yaml_scan_test.rs"]
mod tests;
