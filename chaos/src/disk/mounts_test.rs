use super::*;

#[test]
fn only_disks_of_processes_that_are_gone_are_stale() {
    let table = "1 0 0:1 / /proc rw - proc proc rw\n\
                 1 0 0:1 / /tmp/a/m1/data rw - fuse.quorate quorate-chaos-disk:12 rw\n\
                 1 0 0:1 / /tmp/b/m1/data rw - fuse.quorate quorate-chaos-disk:13 rw\n\
                 1 0 0:1 / /mnt rw - fuse.sshfs sshfs rw\n";
    let table = MountTable::parse(table.as_bytes());
    assert_eq!(stale(&table, |pid| pid == 13), [PathBuf::from("/tmp/a/m1/data")]);
}
