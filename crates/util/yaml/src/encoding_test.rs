use super::*;

#[test]
fn every_encoding_gives_the_same_text() {
    let text = "a: é 🦀\n";
    for source in [text.to_owned(), format!("\u{feff}{text}")] {
        let little: Vec<u8> = source.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = source.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in [source.as_bytes(), &little, &big] {
            assert_eq!(decode(bytes).unwrap(), text, "{bytes:?}");
        }
    }
    assert_eq!(decode(b"").unwrap(), "");
}

#[test]
fn invalid_bytes_are_located() {
    for (bytes, expected) in [
        (&b"a: 1\nb: caf\xe9\n"[..], "line 2, column 7: invalid UTF-8"),
        (b"\xff\xfea\0\0\xd8b\0", "line 1, column 2: invalid UTF-16"),
        (b"\xff\xfea\0b", "line 1, column 2: invalid UTF-16"),
        (b"\xff\xfe\0\0a\0\0\0", "line 1, column 1: UTF-32"),
    ] {
        let message = decode(bytes).unwrap_err().to_string();
        assert!(message.starts_with(expected), "{message}");
    }
}
