//! Link rewriting for proxied pages. A pod does not know the proxy's base path, so it is put before
//! the absolute paths in its HTML.

use axum::body::Body;
use bytes::Bytes;
use futures::StreamExt as _;

/// Attributes whose value is a URL.
const URL_ATTRIBUTES: &[&str] = &[
    "action",
    "background",
    "cite",
    "codebase",
    "data",
    "formaction",
    "href",
    "icon",
    "longdesc",
    "manifest",
    "poster",
    "src",
];
/// Elements whose content is not markup, as the start of their opening and closing tags.
const RAW_ELEMENTS: &[(&str, &str)] =
    &[("<script", "</script"), ("<style", "</style"), ("<textarea", "</textarea")];
/// A longer tag is passed on unchanged.
const MAX_TAG_BYTES: usize = 64 << 10;

/// Whether `url` is an absolute path that is not below `base`.
pub(super) fn needs_base(url: &[u8], base: &str) -> bool {
    url.starts_with(b"/") && !url.starts_with(b"//") && !url.starts_with(base.as_bytes())
}

/// Rewrites a page as it streams.
pub(super) fn rewrite(body: Body, base: &str) -> Body {
    let start = Some((body.into_data_stream(), Rewriter::new(base)));
    Body::from_stream(futures::stream::unfold(start, |state| async move {
        let (mut chunks, mut rewriter) = state?;
        Some(match chunks.next().await {
            Some(Ok(chunk)) => (Ok(Bytes::from(rewriter.push(&chunk))), Some((chunks, rewriter))),
            Some(Err(error)) => (Err(error), None),
            None => (Ok(Bytes::from(rewriter.held)), None),
        })
    }))
}

#[derive(Clone, Copy)]
enum State {
    Text,
    /// Inside a tag, and perhaps inside these quotes.
    Tag(Option<u8>),
    /// Inside a comment or a raw element, which this text ends.
    Raw(&'static str),
}

struct Rewriter {
    base: String,
    state: State,
    /// What has not been passed on: an incomplete tag, or what may begin the end of raw text.
    held: Vec<u8>,
}

impl Rewriter {
    fn new(base: &str) -> Self {
        Self { base: base.to_owned(), state: State::Text, held: Vec::new() }
    }

    fn push(&mut self, chunk: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(chunk.len());
        for &byte in chunk {
            self.state = match self.state {
                State::Text if byte == b'<' => {
                    self.held.push(byte);
                    State::Tag(None)
                }
                State::Text => {
                    out.push(byte);
                    State::Text
                }
                State::Tag(quote) => self.in_tag(byte, quote, &mut out),
                State::Raw(end) => self.in_raw(byte, end, &mut out),
            };
        }
        out
    }

    fn in_tag(&mut self, byte: u8, quote: Option<u8>, out: &mut Vec<u8>) -> State {
        let opens = quote.is_none() && is_quote(byte) && self.held.trim_ascii_end().ends_with(b"=");
        let is_tag = self.held.len() > 1 || byte.is_ascii_alphabetic() || byte == b'!';
        self.held.push(byte);
        if !is_tag || self.held.len() > MAX_TAG_BYTES {
            out.append(&mut self.held);
            return State::Text;
        }
        if self.held == b"<!--" {
            out.append(&mut self.held);
            return State::Raw("-->");
        }
        if quote.is_some() || byte != b'>' {
            return State::Tag(if opens { Some(byte) } else { quote.filter(|it| *it != byte) });
        }
        let tag = std::mem::take(&mut self.held);
        rewrite_tag(&tag, &self.base, out);
        let name = tag.split(|byte| ends_word(*byte)).next().unwrap_or_default();
        let raw = RAW_ELEMENTS.iter().find(|(open, _)| name.eq_ignore_ascii_case(open.as_bytes()));
        raw.map_or(State::Text, |(_, close)| State::Raw(close))
    }

    fn in_raw(&mut self, byte: u8, end: &'static str, out: &mut Vec<u8>) -> State {
        self.held.push(byte);
        if self.held.len() > end.len() {
            out.push(self.held.remove(0));
        }
        if !self.held.eq_ignore_ascii_case(end.as_bytes()) {
            return State::Raw(end);
        }
        out.append(&mut self.held);
        State::Text
    }
}

fn is_quote(byte: u8) -> bool {
    matches!(byte, b'"' | b'\'')
}

fn ends_word(byte: u8) -> bool {
    byte.is_ascii_whitespace() || byte == b'>'
}

fn rewrite_tag(tag: &[u8], base: &str, out: &mut Vec<u8>) {
    let mut rest = tag;
    while let Some(equals) = rest.iter().position(|byte| *byte == b'=') {
        let before = rest[..equals].trim_ascii_end();
        let name = before.rsplit(|byte| ends_word(*byte) || is_quote(*byte)).next();
        let name = name.unwrap_or_default();
        let after = rest[equals + 1..].trim_ascii_start();
        let quote = after.first().copied().filter(|byte| is_quote(*byte));
        let after = &after[usize::from(quote.is_some())..];
        let end = after.iter().position(|byte| quote.map_or(ends_word(*byte), |it| it == *byte));
        let (value, next) = after.split_at(end.unwrap_or(after.len()));
        out.extend_from_slice(&rest[..rest.len() - after.len()]);
        let is_url = URL_ATTRIBUTES.iter().any(|known| name.eq_ignore_ascii_case(known.as_bytes()));
        if is_url && needs_base(value, base) {
            out.extend_from_slice(base.as_bytes());
        }
        out.extend_from_slice(value);
        rest = next;
    }
    out.extend_from_slice(rest);
}

#[cfg(test)]
#[path = "html_test.rs"]
mod tests;
