//! The parser's events, one document at a time, with guards around the parser's weak spots.
//!
//! libyaml-safer 0.3 panics on three inputs: a block scalar or a backslash at the very end of the
//! text, and a tag directly before a comma in a flow collection. Its time per token grows with the
//! nesting depth and with the `%TAG` directives.

use std::collections::HashMap;
use std::io::Cursor;

use libyaml_safer::{Encoding, EventData, Parser, ScalarStyle};

use crate::error::{Error, Position};

/// The most that `serde_json` reads back.
pub(crate) const MAX_DEPTH: usize = 127;
/// All `%TAG` directives together.
const MAX_DIRECTIVE_BYTES: usize = 1024;

const BREAKS: [char; 5] = ['\n', '\r', '\u{85}', '\u{2028}', '\u{2029}'];
/// Ends a text that lacks a final line break. Unlike `\n`, this break can be told apart, and so be
/// removed, if it becomes part of a block scalar.
const SENTINEL: char = '\u{2029}';

pub(crate) struct Event {
    pub at: Position,
    pub tag: Option<Box<str>>,
    pub kind: Kind,
}

pub(crate) enum Kind {
    Scalar {
        text: Box<str>,
        plain: bool,
    },
    /// Holds the index of the anchored event.
    Alias(usize),
    Sequence,
    Mapping,
    /// Ends the innermost sequence or mapping.
    End,
}

pub(crate) struct Events {
    parser: Parser<Cursor<String>>,
    /// Length of the text without the sentinel.
    len: usize,
}

impl Events {
    /// Checks that the parser can safely read the text.
    pub fn new(text: &str) -> Result<Self, Error> {
        let text = text.trim_start_matches('\u{feff}');
        check_characters(text)?;
        check_directives(text)?;
        check_tags(text)?;
        Ok(Self::unchecked(text.to_owned()))
    }

    fn unchecked(mut text: String) -> Self {
        let len = text.len();
        if !text.ends_with(BREAKS) {
            text.push(SENTINEL);
        }
        let mut parser = Parser::new();
        parser.set_encoding(Encoding::Utf8);
        parser.set_input(Cursor::new(text));
        Self { parser, len }
    }

    /// The events of the next document, or `None` at the end. Must not be called after an error.
    pub fn next_document(&mut self, max_values: usize) -> Result<Option<Vec<Event>>, Error> {
        let (mut events, mut anchors) = (Vec::<Event>::new(), HashMap::new());
        // The indexes of the collections that have not ended.
        let mut open: Vec<usize> = Vec::new();
        // A key and its value are half a value each.
        let mut half_values = 0_usize;
        loop {
            let event = self.parser.parse().map_err(|error| syntax_error(&error))?;
            let at = Position::from(event.start_mark);
            let (anchor, tag, kind) = match event.data {
                EventData::StreamStart { .. } | EventData::DocumentStart { .. } => continue,
                EventData::StreamEnd => return Ok(None),
                EventData::DocumentEnd { .. } => return Ok(Some(events)),
                EventData::Scalar { anchor, tag, mut value, style, .. } => {
                    if event.end_mark.index > self.len as u64 && value.ends_with(SENTINEL) {
                        value.pop();
                    }
                    let plain = style == ScalarStyle::Plain;
                    (anchor, tag, Kind::Scalar { text: value.into(), plain })
                }
                EventData::Alias { anchor } => match anchors.get(&anchor) {
                    Some(index) if !open.contains(index) => (None, None, Kind::Alias(*index)),
                    Some(_) => return Err(at.error(format!("anchor &{anchor} contains itself"))),
                    None => {
                        return Err(at.error(format!(
                            "unknown anchor &{anchor}; quote text that begins with '*'"
                        )));
                    }
                },
                EventData::SequenceStart { anchor, tag, .. } => (anchor, tag, Kind::Sequence),
                EventData::MappingStart { anchor, tag, .. } => (anchor, tag, Kind::Mapping),
                EventData::SequenceEnd | EventData::MappingEnd => (None, None, Kind::End),
            };
            if !matches!(kind, Kind::End) {
                let in_map =
                    open.last().is_some_and(|at| matches!(events[*at].kind, Kind::Mapping));
                half_values += if in_map { 1 } else { 2 };
                if half_values / 2 > max_values {
                    return Err(at.error(format!(
                        "more than {max_values} values; split the document into smaller ones"
                    )));
                }
            }
            match kind {
                Kind::Sequence | Kind::Mapping if open.len() == MAX_DEPTH => {
                    return Err(too_deep(at));
                }
                Kind::Sequence | Kind::Mapping => open.push(events.len()),
                Kind::End => {
                    open.pop();
                }
                Kind::Scalar { .. } | Kind::Alias(_) => {}
            }
            if let Some(anchor) = anchor {
                anchors.insert(anchor, events.len());
            }
            events.push(Event { at, tag: tag.map(Into::into), kind });
        }
    }
}

pub(crate) fn too_deep(at: Position) -> Error {
    at.error(format!("maps and lists are nested more than {MAX_DEPTH} levels deep"))
}

fn syntax_error(error: &libyaml_safer::Error) -> Error {
    let at = Position::from(error.problem_mark().unwrap_or_default());
    let problem = error.problem();
    match error.context() {
        // That context adds nothing, and the cause is nearly always one of these.
        _ if problem.ends_with("cannot start any token") => at.error(format!(
            "{problem}; indent with spaces, not tabs, and quote text that begins with '@', '`' or '%'"
        )),
        Some(context) => at.error(format!("{problem} {context}")),
        None => at.error(problem),
    }
}

/// The parser rejects the same characters, but does not tell their line.
fn check_characters(text: &str) -> Result<(), Error> {
    let forbidden = |c: char| {
        (c.is_control() && !matches!(c, '\t' | '\n' | '\r' | '\u{85}'))
            || matches!(c, '\u{fffe}' | '\u{ffff}')
    };
    let Some((index, found)) = text.char_indices().find(|(_, c)| forbidden(*c)) else {
        return Ok(());
    };
    Err(Position::after(&text[..index]).error(format!(
        "control characters are not allowed; write \\u{:04X} inside double quotes",
        u32::from(found)
    )))
}

fn check_directives(text: &str) -> Result<(), Error> {
    let directives = text.split(BREAKS).filter(|line| line.starts_with("%TAG"));
    if directives.map(str::len).sum::<usize>() > MAX_DIRECTIVE_BYTES {
        let message = format!("%TAG directives are longer than {MAX_DIRECTIVE_BYTES} bytes");
        return Err(Position::after("").error(message));
    }
    Ok(())
}

/// Rejects a tag directly before a comma.
///
/// Only a parser knows whether a `!` starts a tag or is text. So a copy is parsed in which each
/// suspect `!` is an `@`, which is equally valid in text but cannot start a token. Any other error
/// is left to the real parse, which stops at the same place.
fn check_tags(text: &str) -> Result<(), Error> {
    let suspects = exclamation_marks_before_commas(text);
    if suspects.is_empty() {
        return Ok(());
    }
    let mut masked = text.to_owned();
    for index in &suspects {
        masked.replace_range(*index..=*index, "@");
    }
    let (mut parser, mut depth) = (Events::unchecked(masked).parser, 0);
    while depth <= MAX_DEPTH {
        match parser.parse().map(|event| event.data) {
            Ok(EventData::SequenceStart { .. } | EventData::MappingStart { .. }) => depth += 1,
            Ok(EventData::SequenceEnd | EventData::MappingEnd) => depth -= 1,
            Ok(EventData::StreamEnd) => break,
            Ok(_) => {}
            Err(error) => {
                let at_suspect =
                    |mark: &libyaml_safer::Mark| suspects.contains(&(mark.index as usize));
                let Some(mark) = error.problem_mark().filter(at_suspect) else { break };
                return Err(Position::from(mark)
                    .error("a tag must be followed by a space; quote text that begins with '!'"));
            }
        }
    }
    Ok(())
}

/// The index of each `!` that, if it starts a tag, starts one that runs into a comma.
fn exclamation_marks_before_commas(text: &str) -> Vec<usize> {
    let mut found = Vec::new();
    // What follows in the same word: any comma, and a comma after the next `>`. The verbatim form
    // `!<…>` may itself contain commas.
    let (mut comma, mut comma_after_bracket, mut next) = (false, false, ' ');
    for (index, c) in text.char_indices().rev() {
        match c {
            ',' => comma = true,
            '>' => comma_after_bracket = next == ',',
            '!' if next == '<' && comma_after_bracket => found.push(index),
            '!' if next != '<' && comma => found.push(index),
            _ if c == ' ' || c == '\t' || BREAKS.contains(&c) => {
                (comma, comma_after_bracket) = (false, false);
            }
            _ => {}
        }
        next = c;
    }
    found
}
