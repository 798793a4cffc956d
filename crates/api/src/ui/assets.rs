//! The dashboard's static files, embedded in the binary.

macro_rules! embed {
    ($($name:literal,)*) => { &[$(($name, include_str!($name))),*] };
}

/// Path below `/ui/`, and content.
pub(super) const FILES: &[(&str, &str)] = embed!["index.html", "style.css", "app.js",];

/// The media type and content of a file.
pub(super) fn find(path: &str) -> Option<(&'static str, &'static str)> {
    let path = if path.is_empty() { "index.html" } else { path };
    let (_, content) = FILES.iter().find(|(name, _)| *name == path)?;
    let media_type = match path.rsplit_once('.')?.1 {
        "html" => "text/html; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        _ => "text/javascript; charset=utf-8",
    };
    Some((media_type, content))
}
