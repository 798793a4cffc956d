use super::*;

fn entry(kind: u8, path: &str, size: u64, content: &[u8]) -> Vec<u8> {
    let mut header = tar::Header::new_gnu();
    header.set_path(path).unwrap();
    header.set_entry_type(tar::EntryType::new(kind));
    header.set_size(size);
    let mut bytes = [header.as_bytes().as_slice(), content].concat();
    bytes.resize(bytes.len().next_multiple_of(RECORD_BYTES), 0);
    bytes
}

fn extension(kind: u8, content: &str) -> Vec<u8> {
    entry(kind, "extension", content.len() as u64, content.as_bytes())
}

fn measure(entries: &[Vec<u8>]) -> io::Result<Footprint> {
    let mut meter = TarMeter::default();
    entries.concat().chunks(100).try_for_each(|chunk| meter.write_all(chunk))?;
    Ok(meter.total())
}

#[test]
fn small_files_take_whole_blocks() {
    let files: Vec<_> = (0..100).map(|n| entry(b'0', &format!("a/{n}"), 1, b"x")).collect();
    let total = measure(&files).unwrap();
    assert_eq!(total.inodes, 101);
    assert!((101 * BLOCK_BYTES..130 * BLOCK_BYTES).contains(&total.bytes), "{total:?}");
}

#[test]
fn sparse_files_count_in_full() {
    let pax = extension(b'x', "34 GNU.sparse.realsize=1073741824\n");
    assert!(measure(&[pax, entry(b'0', "f", 1, b"x")]).unwrap().bytes > 1 << 30);
    let mut old = entry(b'S', "f", 1, b"");
    old[482] = 1;
    old[483..494].copy_from_slice(b"10000000000");
    let total = measure(&[old, vec![0; 512], vec![b'x'; 512], entry(b'0', "g", 0, b"")]).unwrap();
    assert!(total.bytes > 1 << 30 && total.inodes == 2, "{total:?}");
}

#[test]
fn unlisted_directories_count() {
    let name = extension(b'L', &format!("{}f", "d/".repeat(500)));
    assert_eq!(
        measure(&[extension(b'x', ""), name, entry(b'0', "f", 0, b"")]).unwrap().inodes,
        501
    );
}

#[test]
fn stated_size_hides_no_entry() {
    let next = || entry(b'0', "g", 0, b"");
    assert_eq!(measure(&[entry(b'2', "link", 512, b""), next()]).unwrap().inodes, 2);
    let overridden = [extension(b'x', "9 size=0\n"), entry(b'0', "f", 512, b""), next()];
    assert_eq!(measure(&overridden).unwrap().inodes, 2);
}

#[test]
fn refuses_malformed_headers() {
    let twice = extension(b'x', "9 size=0\n").repeat(2);
    for bad in [vec![b'z'; 512], entry(b'x', "f", 1 << 40, b""), extension(b'x', "0 a=b\n"), twice]
    {
        assert!(measure(&[bad]).is_err());
    }
}

#[test]
fn vfs_copies_lower_layers() {
    let taken = [false, true].map(|copies_layers| {
        let host = crate::HostInfo { copies_layers, ..crate::HostInfo::default() };
        host.image_footprint(&[100, 1].map(Footprint::of_bytes)).bytes
    });
    assert_eq!(taken, [101, 100 + 3 * 101]);
}
