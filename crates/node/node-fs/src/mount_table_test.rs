use super::*;

#[test]
fn paths_keep_their_bytes() {
    let cases: [(&[u8], &[u8]); 4] = [
        (br"/a\040b\011c\012d", b"/a b\tc\nd"),
        (br"/a\134040", br"/a\040"),
        (b"/\xff\xa0\x85\r", b"/\xff\xa0\x85\r"),
        ("/größe".as_bytes(), "/größe".as_bytes()),
    ];
    for (listed, path) in cases {
        let table = MountTable::parse(&[b"1 0 0:1 / ", listed, b" rw - ext4 d rw\n"].concat());
        assert_eq!(table.0[0].path.as_os_str().as_encoded_bytes(), path);
    }
}

#[test]
fn odd_lines_hide_no_mounts() {
    let table = MountTable::parse(
        b"1 0 0:1 / /a rw future:1 shared:2 - tmpfs  rw\n\ntruncated 1\n\
          2 1 0:4 net:[1] /b ro,nosymfollow master:2 - nsfs shared:3 rw,context=\"a b\"",
    );
    let found = table.iter().map(|mount| (&*mount.source, mount.shared, mount.no_symlinks));
    assert_eq!(Vec::from_iter(found), [("none", true, false), ("shared:3", false, true)]);
}

#[test]
fn lookups_match_whole_components() {
    let table = MountTable::parse(
        b"1 0 0:1 / / rw - ext4 a rw\n2 1 0:2 / /t/n1 rw - xfs b rw\n\
          3 2 0:3 / /t/n1 rw - xfs c rw\n4 3 0:4 / /t/n1/x rw - xfs d rw\n\
          5 1 0:5 / /t/n11/x rw - xfs e rw\n",
    );
    let source = |path| table.containing(Path::new(path)).map(|mount| &*mount.source);
    assert_eq!((source("/t/n1/y"), source("/t/n11")), (Some("c"), Some("a")));
    assert_eq!(table.below(Path::new("/t/n1")), ["/t/n1/x", "/t/n1", "/t/n1"].map(Path::new));
}
