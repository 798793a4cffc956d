use std::io::Write as _;

use super::*;
use crate::backend::{Backend, Batch};
use crate::memory::MemoryBackend;

fn image(records: &[(Keyspace, Bytes, Bytes)]) -> Vec<u8> {
    let backend = MemoryBackend::default();
    let ops = records.iter().map(|(s, k, v)| (*s, k.clone(), Some(v.clone()))).collect();
    backend.commit(Batch { ops }).unwrap();
    let mut bytes = Vec::new();
    write_snapshot_file(&backend.view(), |chunk| bytes.write_all(&chunk).is_ok()).unwrap();
    bytes
}

fn records() -> Vec<(Keyspace, Bytes, Bytes)> {
    let large = Bytes::from(vec![7; CHUNK_BYTES]);
    vec![
        (Keyspace::Latest, "a".into(), Bytes::new()),
        (Keyspace::Latest, "b".into(), large.clone()),
        (Keyspace::History, "".into(), "x".into()),
        (Keyspace::Leases, "z".into(), large),
    ]
}

fn read(image: &[u8]) -> io::Result<Vec<(Keyspace, Bytes, Bytes)>> {
    let mut found = Vec::new();
    read_snapshot_file(image, |space, key, value| {
        found.push((space, key, value));
        Ok(())
    })?;
    Ok(found)
}

#[test]
fn snapshot_file_round_trips() {
    assert_eq!(read(&image(&records())).unwrap(), records());
    assert_eq!(read(&image(&[])).unwrap(), Vec::new());
    // etcd's tools expect a SHA-256 after whole 512-byte blocks.
    assert_eq!(image(&records()).len() % 512, 32);
}

#[test]
fn detects_corruption_at_every_offset() {
    let whole = image(&[(Keyspace::Latest, "key".into(), "value".into())]);
    for at in 0..whole.len() {
        let mut damaged = whole.clone();
        damaged[at] ^= 0x10;
        assert!(read(&damaged).is_err(), "a flipped bit at {at}");
        assert!(read(&whole[..at]).is_err(), "cut off at {at}");
    }
    let longer = [whole.as_slice(), b"x"].concat();
    assert!(read(&longer).is_err());
}
