//! Cuts a manifest at its `---` lines before it is parsed, as kubectl does, so that a syntax error
//! affects only one document.

/// The text between two separators, from its first line with content. Every line, including the
/// last, ends with a line feed.
#[derive(Default)]
pub(super) struct Part {
    /// Number of its first line, from 1.
    pub line: usize,
    pub text: String,
}

/// The parts that have content.
pub(super) fn split(text: &str) -> Vec<Part> {
    let mut parts = Vec::new();
    let mut part = Part::default();
    for (number, line) in (1..).zip(text.lines()) {
        // Concatenated files have a byte order mark each.
        let mut line = line.trim_start_matches('\u{feff}');
        let separator = line.strip_prefix("---");
        if let Some(rest) = separator.filter(|r| r.is_empty() || r.starts_with([' ', '\t', '#'])) {
            parts.push(std::mem::take(&mut part));
            // A document may begin on the separator's line.
            line = rest.trim_start();
        } else if line.trim_end() == "..." || line.starts_with("%YAML ") {
            // Blanked rather than dropped, so that later lines keep their numbers.
            line = "#";
        }
        if part.text.is_empty() {
            if is_blank(line) {
                continue;
            }
            part.line = number;
        }
        part.text.push_str(line);
        part.text.push('\n');
    }
    parts.push(part);
    parts.retain(|part| !part.text.is_empty());
    parts
}

/// A lone carriage return also ends a comment.
fn is_blank(line: &str) -> bool {
    line.split('\r').map(str::trim_start).all(|line| line.is_empty() || line.starts_with('#'))
}
