//! Path patterns, as in `.dockerignore` and the sources of `COPY`.

use regex_automata::meta::Regex;

use crate::error::SourceError;

/// A pattern for paths relative to a build context.
pub struct Pattern {
    /// Empty for the context itself.
    text: String,
    regex: Regex,
}

impl Pattern {
    pub fn new(written: &str) -> Result<Self, SourceError> {
        let mut parts = Vec::new();
        for part in written.split('/').filter(|part| !["", "."].contains(part)) {
            if part == ".." {
                parts.pop();
            } else {
                parts.push(part);
            }
        }
        let text = parts.join("/");
        let regex = Regex::new(&format!("(?s)^{}(?:/|$)", expression(&text)))
            .map_err(|_| SourceError::Pattern(written.to_owned()))?;
        Ok(Self { text, regex })
    }

    /// Whether it matches the path or a directory above it.
    pub fn covers(&self, path: &str) -> bool {
        self.text.is_empty() || self.regex.is_match(path)
    }

    /// Whether it may match something inside a directory.
    pub fn leads_into(&self, directory: &str) -> bool {
        let mut parts = self.text.split('/');
        for name in directory.split('/') {
            match parts.next() {
                Some(part) if part.contains("**") => return true,
                Some(part) if part == name || part.contains(['*', '?', '[', '\\']) => {}
                _ => return false,
            }
        }
        parts.next().is_some()
    }
}

fn expression(pattern: &str) -> String {
    let literal = |character: char| format!("\\x{{{:x}}}", u32::from(character));
    let (mut text, mut in_class) = (String::new(), false);
    let mut rest = pattern.chars().peekable();
    while let Some(character) = rest.next() {
        match (character, in_class) {
            ('\\', _) => text.push_str(&literal(rest.next().unwrap_or('\\'))),
            ('[', false) | (']', true) => {
                in_class = !in_class;
                text.push(character);
            }
            ('^' | '-', true) => text.push(character),
            ('*', false) if rest.peek() == Some(&'*') => {
                rest.next();
                text.push_str(if rest.next_if_eq(&'/').is_some() { "(?:.*/)?" } else { ".*" });
            }
            ('*', false) => text.push_str("[^/]*"),
            ('?', false) => text.push_str("[^/]"),
            _ => text.push_str(&literal(character)),
        }
    }
    text
}

/// The rules of a `.dockerignore` file, each with whether it is an exception.
pub struct Ignore(Vec<(Pattern, bool)>);

impl Ignore {
    pub fn parse(text: &str) -> Result<Self, SourceError> {
        let mut rules = Vec::new();
        let lines = text.trim_start_matches('\u{feff}').lines();
        for line in lines.filter(|line| !line.starts_with('#')).map(str::trim) {
            let exception = line.strip_prefix('!');
            let pattern = Pattern::new(exception.unwrap_or(line).trim())?;
            if !pattern.text.is_empty() {
                rules.push((pattern, exception.is_some()));
            }
        }
        Ok(Self(rules))
    }

    pub fn excludes(&self, path: &str) -> bool {
        matches!(self.0.iter().rfind(|(pattern, _)| pattern.covers(path)), Some((_, false)))
    }

    pub fn has_exception_in(&self, directory: &str) -> bool {
        self.0.iter().any(|(pattern, is_exception)| *is_exception && pattern.leads_into(directory))
    }
}
