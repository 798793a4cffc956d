//! YAML writer whose output reads back the same in YAML 1.1 and 1.2.

use libyaml_safer::{Emitter, Encoding, Event, MappingStyle, ScalarStyle, SequenceStyle};
use serde_json::Value;

use crate::error::{Error, Position};
use crate::scalar::needs_quotes;

type Emitted = Result<(), libyaml_safer::Error>;

/// Writes one document in block style, without document markers.
///
/// # Errors
/// When the emitter fails, which no JSON value should cause.
pub fn to_string(value: &Value) -> Result<String, Error> {
    let mut bytes = Vec::new();
    let written = document(&mut bytes, value);
    let text = String::from_utf8_lossy(&bytes).into_owned();
    match written {
        Ok(()) => Ok(text),
        Err(error) => Err(Position::after(&text).error(error.problem())),
    }
}

fn document(output: &mut Vec<u8>, value: &Value) -> Emitted {
    let mut emitter = Emitter::new();
    emitter.set_output_string(output);
    emitter.set_unicode(true);
    // Long lines are not folded.
    emitter.set_width(-1);
    emitter.emit(Event::stream_start(Encoding::Utf8))?;
    emitter.emit(Event::document_start(None, &[], true))?;
    node(&mut emitter, value)?;
    // Ending the stream too would add `...` after a block scalar with trailing blank lines.
    emitter.emit(Event::document_end(true))?;
    emitter.flush()
}

fn node(emitter: &mut Emitter<'_>, value: &Value) -> Emitted {
    match value {
        Value::String(text) => string(emitter, text),
        Value::Array(items) => {
            emitter.emit(Event::sequence_start(None, None, true, SequenceStyle::Any))?;
            for item in items {
                node(emitter, item)?;
            }
            emitter.emit(Event::sequence_end())
        }
        Value::Object(entries) => {
            emitter.emit(Event::mapping_start(None, None, true, MappingStyle::Any))?;
            for (key, value) in entries {
                string(emitter, key)?;
                node(emitter, value)?;
            }
            emitter.emit(Event::mapping_end())
        }
        other => scalar(emitter, &other.to_string(), ScalarStyle::Plain),
    }
}

fn string(emitter: &mut Emitter<'_>, text: &str) -> Emitted {
    let style = if text.contains(['\u{2028}', '\u{2029}']) {
        // Line breaks in YAML 1.1 only, unless they are escaped.
        ScalarStyle::DoubleQuoted
    } else if text.contains('\n') {
        ScalarStyle::Literal
    } else if needs_quotes(text) {
        ScalarStyle::SingleQuoted
    } else {
        ScalarStyle::Any
    };
    scalar(emitter, text, style)
}

fn scalar(emitter: &mut Emitter<'_>, text: &str, style: ScalarStyle) -> Emitted {
    emitter.emit(Event::scalar(None, None, text, true, true, style))
}

#[cfg(test)]
#[path = "write_test.rs"]
mod tests;
