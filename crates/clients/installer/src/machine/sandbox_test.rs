use super::*;

/// Judges a script under the master's unit and a drop-in. It fails if `breaks` the last assignment of
/// any setting.
fn judged(drop_in: &str, breaks: fn(&str) -> bool) -> Trial {
    let run = |assignments: &[String], script: &str| {
        let last: BTreeMap<_, _> =
            assignments.iter().map(|one| (one.split('=').next(), one)).collect();
        let is_broken = script != NO_OP && last.values().any(|one| breaks(one));
        if is_broken { Err("denied".to_owned()) } else { Ok(()) }
    };
    Sandbox::parse(&format!("{}{drop_in}", Unit::Master.text())).judge("script", run)
}

#[test]
fn the_settings_to_blame_are_named() {
    let breaks = |one: &str| ["ProtectHome=yes", "MemoryDenyWriteExecute=yes"].contains(&one);
    let (message, remedy) = judged("", breaks).problem(Unit::Master, "it").unwrap();
    assert!(
        message.contains("under MemoryDenyWriteExecute, ProtectHome of quorate-master: denied")
    );
    assert!(remedy.contains("MemoryDenyWriteExecute=no, ProtectHome=no"));
    assert_eq!(judged("ProtectHome = no\nMemoryDenyWriteExecute=no\n", breaks), Trial::Works);
}

#[test]
fn a_failure_of_the_user_blames_no_setting() {
    assert_eq!(judged("", |one| one == "User=quorate"), Trial::Fails("denied".to_owned()));
}

#[test]
fn a_systemd_that_runs_nothing_blames_no_setting() {
    let trial = Sandbox::default().judge("script", |_, _| Err("no bus".to_owned()));
    assert_eq!(trial, Trial::Unavailable("no bus".to_owned()));
}

#[test]
fn a_unit_that_starts_nothing_is_reported() {
    let run = |with: &[String], _: &str| if with.is_empty() { Ok(()) } else { Err(String::new()) };
    assert_eq!(Sandbox::parse("ReadWritePaths=/gone").judge("script", run), Trial::BrokenUnit);
}

#[test]
fn a_key_command_must_print_the_active_key() {
    let text = Keys::generate().unwrap();
    let id = Keys::from_text(&text).unwrap().ids().remove(0);
    assert_eq!((check_keys(&text, &id), check_keys(&text, "")), (Ok(()), Ok(())));
    assert!(check_keys(&text, "other").unwrap_err().contains("the key other"));
    assert!(check_keys("", "").is_err() && check_keys("secret", "").is_err());
}

#[test]
fn every_setting_of_the_units_is_tried_or_has_no_effect() {
    let lifecycle = "Description Wants After StartLimitIntervalSec Type TimeoutStartSec ExecStartPre \
                     ExecStart KillMode Restart RestartSec LimitNOFILE Slice CPUWeight MemoryLow \
                     OOMScoreAdjust WantedBy Also";
    for text in [Unit::Master.text(), Unit::Agent.text()] {
        let lines = text.lines().filter(|line| line.starts_with(char::is_uppercase));
        for line in lines {
            let Sandbox { grants, restrictions } = Sandbox::parse(line);
            let is_listed = lifecycle.split(' ').any(|name| line.starts_with(&format!("{name}=")));
            assert_ne!(grants.len() + restrictions.len() == 1, is_listed, "{line}");
        }
    }
}
