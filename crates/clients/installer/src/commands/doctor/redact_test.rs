use super::*;

#[test]
fn only_allowed_settings_keep_their_values() {
    let text = "ADDRESS=\"192.0.2.1\"\nAWS_SECRET_ACCESS_KEY=withheld-value\n\
                MASTER_OPTIONS=\"--join --pod-cidr 10.1.0.0/16 --backup-keep=3 --new=a --other b\"";
    let mut redactor = Redactor::default();
    assert_eq!(
        redactor.settings(&Settings::parse(text)),
        "ADDRESS=\"192.0.2.1\"\nAWS_SECRET_ACCESS_KEY=\"[redacted]\"\nMASTER_OPTIONS=\"--join \
         --pod-cidr 10.1.0.0/16 --backup-keep=3 --new=[redacted] --other [redacted]\"\n"
    );
    assert_eq!(redactor.text("denied: withheld-value"), "denied: [redacted]");
}

#[test]
fn logs_lose_keys_tokens_and_passwords() {
    let key = format!("key={}=", "aB3+".repeat(11));
    for (line, expected) in [
        ("token=\"abcdef.0123456789abcdef\"", "token=\"[redacted]\""),
        ("Bearer eyJhbGciOiJ9.e30.c2ln\n", "Bearer [redacted]\n"),
        ("GET https://user:password@example.com/a", "GET https://[redacted]@example.com/a"),
        (key.as_str(), "key=[redacted]="),
        (
            "-----BEGIN KEY-----\nab\n-----END KEY-----\nok",
            "[redacted]\n[redacted]\n[redacted]\nok",
        ),
    ] {
        assert_eq!(Redactor::default().text(line), expected);
    }
    let plain =
        "2026-01-01T00:00:00Z INFO leadership changed term=5 url=https://192.0.2.1:7001 …\n";
    assert_eq!(Redactor::default().text(plain), plain);
}
