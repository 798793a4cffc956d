use super::*;

#[test]
fn a_reader_never_finds_half_a_file_however_many_write_it() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("file.json");
    replace_file(&path, &[0; 10_000], 0o600).unwrap();
    thread::scope(|scope| {
        let writers = [1_u8, 2, 3].map(|byte| {
            let path = &path;
            scope.spawn(move || {
                for _ in 0..20 {
                    replace_file(path, &[byte; 10_000], 0o600).unwrap();
                }
            })
        });
        while !writers.iter().all(|writer| writer.is_finished()) {
            let content = fs::read(&path).unwrap();
            assert_eq!(content.len(), 10_000);
            assert!(content.iter().all(|byte| *byte == content[0]));
        }
    });
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1, "nothing is left beside it");
}

#[test]
fn what_a_killed_process_has_left_says_nothing_of_who_may_read() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("file.json");
    let left = folder.path().join("file.new");
    fs::write(&left, "a longer beginning").unwrap();
    fs::set_permissions(&left, Permissions::from_mode(0o644)).unwrap();
    replace_file(&path, b"new", 0o600).unwrap();
    assert_eq!(fs::read(&path).unwrap(), b"new");
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert!(!left.exists());
}
