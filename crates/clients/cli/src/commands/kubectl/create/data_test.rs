use super::*;

fn env_file(bytes: &[u8]) -> Result<Data> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), bytes).unwrap();
    let mut data = Data::default();
    data.add_env_file(file.path()).map(|()| data)
}

#[test]
fn env_files_of_windows_are_read() {
    let text = "\u{feff}A=1\r\n# note\r\n\r\nB=é=\r\n";
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [text.as_bytes(), utf16.as_slice()] {
        let data = env_file(bytes).unwrap();
        let expected = [("A".to_owned(), Vec::from("1")), ("B".to_owned(), Vec::from("é="))];
        assert_eq!(data.entries, BTreeMap::from(expected));
        assert!(data.warnings.is_empty());
    }
}

#[test]
fn a_bad_line_is_named_but_not_quoted() {
    for line in ["export B=hunter2", "B: hunter2", "1B=hunter2", "A=hunter2", "B=1\rC=hunter2"] {
        let error = env_file(format!("A=1\n{line}\n").as_bytes()).unwrap_err().to_string();
        assert!(error.contains("line 2") && !error.contains("hunter2"), "{error}");
    }
}

#[test]
fn likely_mistakes_get_a_warning() {
    let data = env_file(b"A='1'\nQUORATE_TEST_UNSET\nB=1 # note\nC=1 \nD=a#b c\n").unwrap();
    assert_eq!(data.entries["A"], b"'1'");
    assert!(data.entries["QUORATE_TEST_UNSET"].is_empty());
    assert_eq!(data.warnings.len(), 4);
    assert_eq!(env_file(b"# nothing\n").unwrap().warnings.len(), 1);
}

#[test]
fn an_endless_file_is_refused() {
    let error = Data::read(&[], &["/dev/zero".into()]).unwrap_err();
    assert!(error.to_string().contains("too large"), "{error}");
}

#[test]
fn the_limit_covers_all_keys_together() {
    let mut data = Data::default();
    data.add("a", vec![0; MAX_BYTES / 2]).unwrap();
    assert!(data.add("b", vec![0; MAX_BYTES / 2]).is_err());
}
