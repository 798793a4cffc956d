use rocksdb::{DB, DBRecoveryMode, Options, WriteOptions};

use super::*;

fn options() -> Options {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    options.set_track_and_verify_wals_in_manifest(true);
    options.set_recycle_log_file_num(0);
    options
}

/// Writes values of the given sizes, and returns the WAL's path and contents as after a crash.
fn written(directory: &Path, sizes: &[usize]) -> (PathBuf, Vec<u8>) {
    let mut synced = WriteOptions::default();
    synced.set_sync(true);
    let database = DB::open(&options(), directory).unwrap();
    for (number, size) in sizes.iter().enumerate() {
        database.put_opt([u8::try_from(number).unwrap()], vec![b'x'; *size], &synced).unwrap();
    }
    let log = newest_log(directory).unwrap().unwrap();
    let bytes = fs::read(&log).unwrap();
    drop(database);
    fs::write(&log, &bytes).unwrap();
    (log, bytes)
}

/// Repairs and reopens the database. Returns the number of surviving values, or the open error.
fn reopened(directory: &Path, count: u8) -> Result<usize, String> {
    truncate_torn_tail(directory).unwrap();
    let database = DB::open(&options(), directory).map_err(|error| error.to_string())?;
    Ok((0..count).filter(|number| database.get([*number]).unwrap().is_some()).count())
}

#[test]
fn truncates_record_with_zeroed_tail() {
    // The last record either fits in one block or spans several.
    for last in [3_000, 100_000] {
        let directory = tempfile::tempdir().unwrap();
        let (log, mut bytes) = written(directory.path(), &[700, last]);
        let from = (bytes.len() - last / 2).next_multiple_of(SECTOR);
        bytes[from..].fill(0);
        fs::write(&log, &bytes).unwrap();
        let refused = DB::open_for_read_only(&options(), directory.path(), false);
        assert!(refused.is_err(), "RocksDB forgives this by itself now: this module may go");
        assert_eq!(reopened(directory.path(), 2), Ok(1));
    }
}

#[test]
fn intact_wal_is_unchanged() {
    let directory = tempfile::tempdir().unwrap();
    let (_, bytes) = written(directory.path(), &[700, 3_000, 40_000]);
    assert_eq!(torn_at(&bytes), None);
    assert_eq!(reopened(directory.path(), 3), Ok(3));
    // Neither a final value of zeros nor zero padding after the last record is a torn write.
    let zeros = tempfile::tempdir().unwrap();
    let database = DB::open(&options(), zeros.path()).unwrap();
    database.put(b"k", vec![0; 5_000]).unwrap();
    let mut bytes = fs::read(newest_log(zeros.path()).unwrap().unwrap()).unwrap();
    assert_eq!(torn_at(&bytes), None);
    bytes.extend([0; 4096]);
    assert_eq!(torn_at(&bytes), None);
    assert_eq!(torn_at(&[]), None);
    assert_eq!(torn_at(&[0; 4096]), None);
}

#[test]
fn mid_wal_corruption_is_not_truncated() {
    let directory = tempfile::tempdir().unwrap();
    let (log, mut bytes) = written(directory.path(), &[700, 3_000, 3_000]);
    bytes[1024..2048].fill(0);
    fs::write(&log, &bytes).unwrap();
    assert_eq!(torn_at(&bytes), None);
    assert!(reopened(directory.path(), 3).is_err());
    // Trailing zeros make no difference if the bad record ends before them.
    let length = bytes.len();
    bytes[length - 100..].fill(0);
    bytes.extend([0; 4096]);
    assert_eq!(torn_at(&bytes), None);
}

#[test]
fn truncates_last_record_with_any_sector_lost() {
    for last in [3_000, 100_000] {
        let directory = tempfile::tempdir().unwrap();
        let (log, whole) = written(directory.path(), &[700, last]);
        let begin = Record::at(&whole, 0).unwrap().end;
        let without = |bytes: &[u8], sector: usize| {
            let mut bytes = bytes.to_vec();
            let end = whole.len().min((sector + 1) * SECTOR);
            bytes[begin.max(sector * SECTOR)..end].fill(0);
            bytes
        };
        // A copy of the first record simulates a later write.
        let followed = [&whole[..], &whole[..begin]].concat();
        for sector in begin / SECTOR..whole.len().div_ceil(SECTOR) {
            let torn = torn_at(&without(&whole, sector));
            assert!(torn.is_some_and(|at| at >= begin), "sector {sector} of {last}: {torn:?}");
            assert_eq!(torn_at(&without(&followed, sector)), None, "sector {sector} of {last}");
        }
        fs::write(&log, without(&whole, whole.len() / SECTOR - 2)).unwrap();
        assert_eq!(reopened(directory.path(), 2), Ok(1));
    }
}
