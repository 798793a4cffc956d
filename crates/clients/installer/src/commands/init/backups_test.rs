use clap::Parser;

use super::*;

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    args: BackupArgs,
}

fn parse(flags: &str) -> Option<BackupArgs> {
    let words = std::iter::once("init").chain(flags.split_whitespace());
    Line::try_parse_from(words).ok().map(|line| line.args)
}

#[test]
fn uploads_continue_where_the_snapshot_came_from() {
    for (flags, expected) in [
        ("", None),
        ("--backup-url s3://b/p", Some("s3://b/p")),
        ("--from-snapshot file.snapshot", None),
        ("--from-snapshot s3://b", Some("s3://b")),
        ("--from-snapshot s3://b/p/", Some("s3://b/p")),
        ("--from-snapshot s3://b/p/name.snapshot", Some("s3://b/p")),
        ("--from-snapshot s3://b/p --backup-url s3://b/new", Some("s3://b/new")),
        ("--from-snapshot s3://b/p --rehearsal", None),
    ] {
        assert_eq!(parse(flags).unwrap().upload_url(), expected, "{flags}");
    }
}

#[test]
fn the_destination_in_a_snapshot_needs_no_flag() {
    let snapshot =
        SnapshotSummary { backup_url: Some("s3://b/p".into()), ..SnapshotSummary::default() };
    let mut args = parse("--from-snapshot s3://b/p").unwrap();
    args.adopt_destination(&snapshot).unwrap();
    assert_eq!(args.master_option(), None);
    let advice = args.upload_advice(str::to_owned).unwrap();
    for part in ["not been tested", "`backup now`", "`backup enable s3://b/p`", "`backup disable`"]
    {
        assert!(advice.contains(part), "{advice}");
    }
    let mut args = parse("--from-snapshot file --backup-url s3://b/new").unwrap();
    assert!(args.adopt_destination(&snapshot).is_err());
}

#[test]
fn contradictory_flags_are_refused() {
    for flags in [
        "--rehearsal",
        "--restore-volumes",
        "--from-snapshot s3://b/p --rehearsal --backup-url s3://b/p",
    ] {
        assert!(parse(flags).is_none(), "{flags}");
    }
}

#[test]
fn volume_backups_need_a_decision() {
    for (flag, has_volume_backups, accepted) in [
        ("", false, true),
        ("", true, false),
        ("--restore-volumes", true, true),
        ("--restore-volumes", false, false),
        ("--restore-volumes=false", true, true),
        ("--restore-volumes=false", false, true),
    ] {
        let args = parse(&format!("--from-snapshot file {flag}")).unwrap();
        let snapshot = SnapshotSummary { has_volume_backups, ..SnapshotSummary::default() };
        assert_eq!(args.check_volumes(&snapshot).is_ok(), accepted, "{flag} {has_volume_backups}");
    }
}
