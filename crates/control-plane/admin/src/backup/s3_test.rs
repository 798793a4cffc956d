//! No test here sends a request.

use super::*;

const KEY: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "hunter2")];

fn refusal(variables: &[(&str, &str)]) -> Option<String> {
    builder(variables.iter().map(|(name, value)| (name.to_string(), value.to_string()))).err()
}

#[test]
fn urls_name_a_bucket_and_a_prefix() {
    for (url, prefix) in [("s3://b", ""), ("s3://b/", ""), ("s3://b/x/y/", "x/y")] {
        assert_eq!(parse_url(url), Ok(("b".to_owned(), ObjectPath::from(prefix))), "{url}");
    }
    for url in ["b/x", "https://b/x", "s3://", "s3:///x", "s3://id:hunter2@b/x", "s3://b/../x"] {
        assert!(!parse_url(url).unwrap_err().contains("hunter2"), "{url}");
    }
}

#[test]
fn an_access_key_is_required() {
    assert_eq!(refusal(&KEY), None);
    let empty = [KEY[0], ("AWS_SECRET_ACCESS_KEY", "")];
    let unprefixed = [("ACCESS_KEY_ID", "id"), ("SECRET_ACCESS_KEY", "hunter2")];
    for variables in [&KEY[..0], &KEY[..1], &KEY[1..], &empty, &unprefixed] {
        assert!(refusal(variables).unwrap().contains("AWS_SECRET_ACCESS_KEY"), "{variables:?}");
    }
}

#[test]
fn malformed_variables_are_named_but_not_quoted() {
    for wrong in [
        ("AWS_ENDPOINT_URL", "localhost:9000"),
        ("AWS_ENDPOINT_URL_S3", "https://id:hunter2@localhost"),
        ("AWS_REGION", "eu west"),
        ("AWS_SESSION_TOKEN", "hunter2\n"),
    ] {
        let text = refusal(&[KEY[0], KEY[1], wrong]).unwrap();
        assert!(text.contains(wrong.0) && !text.contains("hunter2"), "{text}");
    }
}

#[test]
fn plain_http_must_be_allowed() {
    let endpoint = ("AWS_ENDPOINT_URL", "http://localhost:9000");
    assert!(refusal(&[KEY[0], KEY[1], endpoint]).unwrap().contains("AWS_ALLOW_HTTP"));
    assert_eq!(refusal(&[KEY[0], KEY[1], endpoint, ("AWS_ALLOW_HTTP", "true")]), None);
}

#[test]
fn errors_are_short_and_contain_no_secrets() {
    let objects = Arc::new(object_store::memory::InMemory::new());
    let bucket = Bucket { secrets: vec!["hunter2".to_owned()], ..Bucket::for_tests(objects) };
    let text = bucket.failed("list", &format!("token:hunter2\n{}", "x".repeat(5_000)));
    assert!(text.contains("token:[redacted] x") && text.len() < 600, "{text}");
    assert!(!format!("{bucket:?}").contains("hunter2"));
}

#[test]
fn errors_name_their_root_cause_once() {
    #[derive(Debug, thiserror::Error)]
    #[error("error sending request")]
    struct Http(#[source] std::io::Error);

    let bucket = Bucket::for_tests(Arc::new(object_store::memory::InMemory::new()));
    let error = Http(std::io::Error::other("refused"));
    assert!(bucket.request_failed("list", &error).contains("sending request: refused; check"));
    assert!(bucket.request_failed("list", &error.0).contains("prefix: refused; check"));
}
