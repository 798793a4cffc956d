use quorate_objects::volume_backup::Problem;

use super::*;

#[test]
fn exports_age_problems_and_missing_backups() {
    let cache = Protection {
        changed: false,
        namespace: "shop".into(),
        name: "cache".into(),
        scheduled: false,
        last_backup: None,
        last_verified: None,
        backup_on_node: false,
        unprotected: true,
        problem: None,
    };
    let db = Protection {
        name: "db".into(),
        scheduled: true,
        last_backup: Some(100),
        unprotected: false,
        problem: Some(Problem::Failed("no space".into())),
        ..cache.clone()
    };
    let mut scrape = Scrape::default();
    write(&mut scrape, &[cache, db]);
    let text = scrape.finish().replace(r#"namespace="shop",persistentvolumeclaim="#, "");
    let samples: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
    assert_eq!(
        samples,
        [
            r#"quorate_volume_backup_last_success_timestamp_seconds{"db"} 100"#,
            r#"quorate_volume_backup_last_verification_timestamp_seconds{"db"} 0"#,
            r#"quorate_volume_backup_problem{"db",reason="Failed"} 1"#,
            r#"quorate_volume_unprotected{"cache"} 1"#,
            r#"quorate_volume_unprotected{"db"} 0"#,
        ]
    );
}
