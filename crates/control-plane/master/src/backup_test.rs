use clap::FromArgMatches as _;

use super::*;

fn parse(flags: &str) -> Result<BackupArgs, clap::Error> {
    let command = BackupArgs::augment_args(clap::Command::new("master").no_binary_name(true));
    BackupArgs::from_arg_matches(&command.try_get_matches_from(flags.split_whitespace())?)
}

#[test]
fn joining_masters_get_only_the_flags_that_were_changed() {
    assert!(parse("--backup-dir /mnt").unwrap().common_options().is_empty());
    let first = parse("--backup-interval 1h --backup-keep 3 --backup-url s3://b/p").unwrap();
    let common = first.common_options();
    assert_eq!(common, ["--backup-interval=3600s", "--backup-keep=3", "--backup-url=s3://b/p"]);
    assert_eq!(parse(&common.join(" ")).unwrap().common_options(), common);
}

#[test]
fn useless_values_are_refused() {
    assert!(parse("--backup-interval 0").unwrap().backup_interval.is_zero());
    for flags in ["--backup-keep 0", "--backup-interval 10ms", "--backup-interval 400d"] {
        assert!(parse(flags).is_err(), "{flags}");
    }
}

#[test]
fn the_default_directory_is_next_to_the_data() {
    for data_dir in ["/var/lib/quorate/master", "/var/lib/quorate/master/"] {
        let directory = default_directory(Path::new(data_dir)).unwrap();
        assert_eq!(directory, Path::new("/var/lib/quorate/master-backups"));
    }
    assert!(default_directory(Path::new("/")).is_err());
}
