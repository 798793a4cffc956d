//! Integration tests of the simulated disk, mounted through the kernel. They need root and
//! `/dev/fuse`.
#![allow(clippy::expect_used, reason = "helpers of tests")]

use std::fs::{self, File, OpenOptions};
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use quorate_chaos::disk::{Disk, DiskFault, NameDurability};
use quorate_chaos::plan::Torn;
use rand::SeedableRng as _;
use rand::rngs::StdRng;

fn disk() -> (tempfile::TempDir, Disk) {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("there before"), "text").expect("written");
    let disk = Disk::mount(dir.path(), NameDurability::WithDirectory);
    (dir, disk.expect("mounting needs root and /dev/fuse"))
}

fn append(path: &Path) -> File {
    OpenOptions::new().create(true).append(true).open(path).expect("open")
}

#[test]
fn files_are_files_until_the_power_fails() {
    let (dir, disk) = disk();
    let at = dir.path();
    assert_eq!(fs::read_to_string(at.join("there before")).expect("read"), "text");
    fs::create_dir(at.join("d")).expect("made");
    let path = at.join("d/log");
    let mut file = append(&path);
    file.write_all(b"synced").expect("written");
    file.sync_data().expect("synced");
    File::open(at.join("d")).and_then(|d| d.sync_all()).expect("synced");
    File::open(at).and_then(|d| d.sync_all()).expect("synced");
    file.write_all(b" and not").expect("written");
    fs::hard_link(&path, at.join("d/second")).expect("linked");
    fs::rename(at.join("there before"), at.join("later")).expect("renamed");
    assert_eq!(fs::read_to_string(at.join("d/second")).expect("read"), "synced and not");
    drop(file);
    assert_eq!(disk.syncs(), 3);
    disk.crash(Torn::No, &mut StdRng::seed_from_u64(0)).expect("crashed");
    assert_eq!(fs::read_to_string(&path).expect("read"), "synced");
    assert!(at.join("there before").exists() && !at.join("later").exists());
    assert!(!at.join("d/second").exists());
}

#[test]
fn troubles_come_and_go() {
    let (dir, disk) = disk();
    let mut file = append(&dir.path().join("f"));
    let code = |result: std::io::Result<()>| result.map_err(|error| error.raw_os_error());
    disk.inject(DiskFault::SyncsFail);
    file.write_all(b"lost").expect("written");
    assert_eq!(code(file.sync_all()), Err(Some(5)), "EIO");
    disk.inject(DiskFault::WritesFail);
    assert_eq!(code(file.write_all(b"x")), Err(Some(5)), "EIO");
    disk.heal();
    disk.inject(DiskFault::Full { room: 3 });
    file.write_all(b"abc").expect("fits");
    assert_eq!(code(file.write_all(b"d")), Err(Some(28)), "ENOSPC");
    let free = nix::sys::statvfs::statvfs(dir.path()).expect("statfs").blocks_available();
    assert_eq!(free, 0);
    disk.heal();
    disk.inject(DiskFault::SlowSyncs(Duration::from_millis(60)));
    let start = std::time::Instant::now();
    file.sync_all().expect("synced");
    assert!(start.elapsed() >= Duration::from_millis(60));
}

#[test]
fn a_disk_that_is_dropped_is_unmounted_even_while_files_are_open() {
    let (dir, disk) = disk();
    let _file = append(&dir.path().join("f"));
    drop(disk);
    assert!(!dir.path().join("f").exists());
    assert_eq!(fs::read_to_string(dir.path().join("there before")).expect("read"), "text");
}
