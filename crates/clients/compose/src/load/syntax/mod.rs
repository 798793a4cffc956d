//! The small languages inside Compose files.

pub mod dotenv;
pub mod interpolate;
pub mod units;
pub mod words;

#[cfg(test)]
mod syntax_test;

/// How much of a key or value a message shows.
const MAX_SHOWN_CHARS: usize = 80;

/// The start of a text that may be long.
pub fn abbreviate(text: &str) -> String {
    match text.char_indices().nth(MAX_SHOWN_CHARS) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

/// A user's text, for a message.
pub fn quote(text: &str) -> String {
    format!("{:?}", abbreviate(text))
}

/// Whether a build context or a file name refers to something remote.
pub fn is_url(text: &str) -> bool {
    text.contains("://") || text.starts_with("git@") || text.starts_with("github.com/")
}
