use std::os::unix::fs::symlink;

use super::*;

fn log_dir() -> (tempfile::TempDir, PathBuf) {
    let temp = tempfile::tempdir().unwrap();
    let root = temp.path().canonicalize().unwrap().join("log");
    fs::create_dir_all(root.join("app")).unwrap();
    fs::write(root.join("app/a.log"), "line").unwrap();
    fs::write(root.join("two\nlines"), "").unwrap();
    fs::write(temp.path().join("other"), "other").unwrap();
    symlink("app/a.log", root.join("current")).unwrap();
    symlink(temp.path().join("other"), root.join("out")).unwrap();
    symlink(temp.path().join("absent"), root.join("dangling")).unwrap();
    symlink("..", root.join("up")).unwrap();
    nix::unistd::mkfifo(root.join("fifo").as_path(), nix::sys::stat::Mode::S_IRWXU).unwrap();
    (temp, root)
}

fn read(root: &Path, path: &str) -> Result<String, ErrorKind> {
    open(root, Path::new(path)).and_then(io::read_to_string).map_err(|error| error.kind())
}

#[test]
fn serves_files_and_listings() {
    let (_temp, root) = log_dir();
    assert_eq!(read(&root, "absent/a"), Err(ErrorKind::NotFound));
    assert_eq!(read(&root, "").unwrap(), "app/\ncurrent\ntwo?lines\n");
    assert_eq!(read(&root, "app").unwrap(), "a.log\n");
    assert_eq!(read(&root, "app/a.log").unwrap(), "line");
    assert_eq!(read(&root, "current").unwrap(), "line");
}

#[test]
fn refuses_escapes_and_special_files() {
    let (temp, root) = log_dir();
    let absolute = temp.path().join("other");
    let absolute = absolute.to_str().unwrap();
    for path in ["..", "app/../../other", absolute, "out", "dangling", "up/other", "fifo", "a\0"] {
        assert_eq!(read(&root, path), Err(ErrorKind::InvalidInput), "{path:?}");
    }
}

#[test]
fn bounds_files_and_listings() {
    let (_temp, root) = log_dir();
    let opened = open(&root, Path::new("current")).unwrap();
    let file = File::options().write(true).open(root.join("current")).unwrap();
    file.set_len(MAX_FILE_BYTES + 1).unwrap();
    assert_eq!(io::read_to_string(opened).unwrap(), "line");
    assert_eq!(read(&root, "current"), Err(ErrorKind::InvalidInput));
    assert_eq!(read(&root, &"a/".repeat(MAX_PATH_BYTES)), Err(ErrorKind::InvalidInput));
    assert!(list(&root, Path::new("app"), 1).is_ok());
    assert!(list(&root, Path::new(""), 1).is_err());
}
