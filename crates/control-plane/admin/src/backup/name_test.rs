use super::*;

fn backup(revision: Revision, second: i64, reason: &str) -> Stored {
    let time = Timestamp::from_second(second).unwrap();
    let (cluster, master) = (cluster_tag("c", Some(1)), field("m_1/x"));
    Stored { name: BackupName { revision, time, cluster, master, reason: field(reason) }, bytes: 1 }
}

#[test]
fn names_round_trip_and_sort_by_time() {
    let (early, mut late) = (backup(9, 1_800_000_000, "before restore"), backup(10, 0, "manual"));
    late.name.time = Timestamp::from_millisecond(1_800_000_000_020).unwrap();
    let texts = [early.name.to_string(), late.name.to_string()];
    assert!(texts[0].starts_with("20270115T080000.000Z_"), "{texts:?}");
    assert!(texts[0].ends_with("_m-1-x_r9_before-restore.snapshot"), "{texts:?}");
    assert!(texts[0] < texts[1]);
    assert_eq!(BackupName::parse(&texts[0]), Some(early.name));
    assert_eq!(BackupName::parse(&texts[1]), Some(late.name));
}

#[test]
fn other_files_are_not_backups() {
    let ours = backup(9, 1_800_000_000, "manual").name.to_string();
    let copy = ours.replace(".snapshot", " (copy).snapshot");
    for text in ["state.snapshot", "a_b_c_r1_d.snapshot", &format!("{ours}.gz"), &copy] {
        assert_eq!(BackupName::parse(text), None, "{text}");
    }
}

#[test]
fn a_cluster_founded_again_has_another_tag() {
    assert_ne!(cluster_tag("c", Some(1)), cluster_tag("c", Some(2)));
    assert_ne!(cluster_tag("c", Some(1)), cluster_tag("d", Some(1)));
}

#[test]
fn each_reason_has_its_own_count() {
    let all = [backup(1, 1, "a"), backup(2, 2, "b"), backup(3, 3, "b"), backup(4, 4, "b")];
    assert_eq!(expired(&all, 2, &all[3].name), [all[1].name.clone()]);
}

#[test]
fn the_last_good_backup_survives_a_clock_that_went_back() {
    let mut all = [backup(4, 900, "a"), backup(5, 901, "a"), backup(5, 10, "a")];
    let (oldest, good) = (all[0].name.clone(), all[2].name.clone());
    all.sort();
    assert_eq!(expired(&all, 0, &good), [oldest]);
}
