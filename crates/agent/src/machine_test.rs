use std::path::Path;

use super::*;

fn start(path: &Path, boot: &str) -> MachineId {
    MachineId::open(&DataDir::open(path).unwrap(), boot).unwrap()
}

#[test]
fn admission_survives_restart_but_not_reboot_or_copy() {
    let (original, copy) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let first = start(original.path(), "boot");
    assert!(!first.is_admitted());
    first.record_admitted();
    let restarted = start(original.path(), "boot");
    assert!(restarted.is_admitted());
    assert_eq!(restarted.identity(), first.identity());
    assert!(!start(original.path(), "next boot").is_admitted());

    fs::copy(original.path().join(FILE), copy.path().join(FILE)).unwrap();
    let clone = start(copy.path(), "boot");
    assert!(!clone.is_admitted());
    assert_eq!(clone.identity().id, first.identity().id);
    assert_ne!(clone.identity().directory, first.identity().directory);
}

#[test]
fn duplicate_flag_persists_until_admission() {
    let directory = tempfile::tempdir().unwrap();
    start(directory.path(), "boot").record_duplicate();
    let rebooted = start(directory.path(), "next boot");
    assert!(rebooted.identity().duplicate);
    rebooted.record_admitted();
    assert!(!start(directory.path(), "next boot").identity().duplicate);
}
