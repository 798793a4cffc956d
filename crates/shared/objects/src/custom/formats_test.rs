use super::is_format;

#[test]
fn formats_are_checked() {
    for (format, valid, invalid) in [
        ("date-time", "2026-01-01T00:00:00Z", "2026-01-01"),
        ("duration", "1h30m", "90"),
        ("duration", "3 days", "soon"),
        ("cidr", "10.0.0.0/8", "10.0.0.0/33"),
        ("mac", "00:1a:2b:3c:4d:5e", "00:1a:2b"),
        ("uuid4", "123e4567-e89b-42d3-a456-426614174000", "123e4567-e89b-12d3-a456-426614174000"),
        ("uri", "https://example.com/a", "example.com"),
        ("k8s-short-name", "web", "a.b"),
        ("rgbcolor", "rgb(1, 2, 3)", "rgb(1,2,300)"),
        ("isbn", "0-306-40615-2", "0-306-40615-3"),
        ("isbn13", "978-0-306-40615-7", "978-0-306-40615-8"),
        ("creditcard", "4111 1111 1111 1111", "4111 1111 1111 1112"),
    ] {
        assert!(is_format(format, valid) && !is_format(format, invalid), "{format}");
    }
    assert!(is_format("unknown", "anything"));
}
