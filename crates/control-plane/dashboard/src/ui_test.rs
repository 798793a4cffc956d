use std::collections::BTreeSet;
use std::path::Path;

use super::*;

/// Collects the HTML, CSS and non-test JS files below `directory`, with `prefix` prepended to their
/// paths.
fn web_files(directory: &Path, prefix: &str, found: &mut BTreeSet<String>) {
    for entry in directory.read_dir().unwrap().map(Result::unwrap) {
        let name = format!("{prefix}{}", entry.file_name().to_str().unwrap());
        if entry.path().is_dir() {
            web_files(&entry.path(), &format!("{name}/"), found);
        } else if [".html", ".css", ".js"].iter().any(|end| name.ends_with(end))
            && ![".test.js", "_test.js"].iter().any(|end| name.ends_with(end))
        {
            found.insert(name);
        }
    }
}

#[test]
fn every_file_is_embedded() {
    let mut on_disk = BTreeSet::new();
    web_files(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"), "", &mut on_disk);
    let embedded = assets::FILES.iter().map(|(name, _)| (*name).to_owned());
    assert_eq!(embedded.collect::<BTreeSet<_>>(), on_disk);
}

#[test]
fn assets_use_no_html_injection_sinks() {
    for (name, content) in assets::FILES {
        for sink in ["innerHTML", "outerHTML", "insertAdjacentHTML", "document.write"] {
            assert!(!content.contains(sink), "{name} uses {sink}");
        }
    }
}

#[test]
fn only_static_files_are_public() {
    assert!(is_public("/ui") && is_public("/ui/app.js"));
    assert!(!is_public(STATUS) && !is_public(WHY) && !is_public("/uid"));
    assert!(serve("/ui/status/").is_none() && serve("/ui/mod.rs").is_none());
}

#[test]
fn serves_files_with_content_type_and_csp() {
    assert_eq!(serve("/ui").unwrap().status(), StatusCode::FOUND);
    let types = [("", "text/html"), ("style.css", "text/css"), ("app.js", "text/javascript")];
    for (name, media_type) in types {
        let response = serve(&format!("/ui/{name}")).unwrap();
        assert!(response.headers()[CONTENT_TYPE].to_str().unwrap().starts_with(media_type));
        assert_eq!(response.headers()[CONTENT_SECURITY_POLICY], POLICY);
    }
}
