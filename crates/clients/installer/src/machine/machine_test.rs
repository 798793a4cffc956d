use quorate_encryption::{KEY_FILE, Keys};
use quorate_pki::{CertificateAuthority, NODE_LIFETIME, Tls};

use super::*;
use crate::files::create_dir;

fn machine(dir: &Path) -> Machine {
    Machine {
        name: "m1".into(),
        address: [192, 0, 2, 1].into(),
        nat_address: None,
        agent_options: Vec::new(),
        member_options: Vec::new(),
        tls_sans: Vec::new(),
        config: dir.join("etc"),
        data: dir.join("data"),
        start: false,
    }
}

fn settings_with(machine: &Machine, masters: usize) -> Settings {
    let mut settings = machine.settings("blue", &vec![machine.member(); masters]);
    settings.add_master_options(&["--join".into(), "--election-ms=2000".into(), "--join".into()]);
    settings
}

#[test]
fn commands_are_those_of_the_units_with_the_settings() {
    let machine = machine(Path::new("/tmp/x"));
    let settings = settings_with(&machine, 1);
    let folders = [(CONFIG_DIR, machine.config.as_path()), (DATA_DIR, machine.data.as_path())];
    let master = Unit::Master.command(&settings, &folders).unwrap();
    let (binary, rest) = master.split_once(' ').unwrap();
    assert_eq!(Path::new(binary), std::env::current_exe().unwrap());
    assert_eq!(
        rest,
        "master --name m1 --cluster-id blue --data-dir /tmp/x/data/master --tls-dir /tmp/x/etc/pki \
         --listen 192.0.2.1:7001 --peer-listen 192.0.2.1:7101 --initial-masters \
         m1=https://192.0.2.1:7001,https://192.0.2.1:7101 --join --election-ms=2000"
    );
    let settings = settings_with(&machine, 2);
    let master = Unit::Master.command(&settings, &folders).unwrap();
    assert!(master.contains("7101;m1=") && master.contains(" 'm1="), "{master}");
    let agent = Unit::Agent.command(&settings, &folders).unwrap();
    let masters = "--masters https://192.0.2.1:7001,https://192.0.2.1:7001";
    assert!(agent.contains(masters) && agent.ends_with("--endpoint 127.0.0.1:7000"), "{agent}");
    for command in [master, agent] {
        assert!(!command.contains('$') && !command.contains("/etc/quorate"), "{command}");
    }
}

#[test]
fn the_settings_are_read_alike_by_a_shell_and_by_the_cli() {
    let dir = tempfile::tempdir().unwrap();
    let mut settings = settings_with(&machine(dir.path()), 2);
    let command = r#"printf '%s\n' "$(cat `echo key`)" \"#;
    settings.set(KEY_COMMAND, command);
    settings.save(dir.path()).unwrap();
    let text = fs::read_to_string(dir.path().join(SETTINGS_FILE)).unwrap();
    let script = format!("{text}\nprintf %s \"$INITIAL|$MASTER_OPTIONS|${KEY_COMMAND}\"");
    let output = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
    let one = "m1=https://192.0.2.1:7001,https://192.0.2.1:7101";
    let wanted = format!("{one};{one}|--join --election-ms=2000|{command}");
    assert_eq!(String::from_utf8_lossy(&output.stdout), wanted);
    assert_eq!(Settings::load(dir.path()).unwrap().unwrap().get(KEY_COMMAND), command);
    let flag = "--encryption-key-command 'printf ";
    assert!(Unit::Master.command(&settings, &[]).unwrap().contains(flag));
    assert!(!Unit::Agent.command(&settings, &[]).unwrap().contains(flag));
}

#[test]
fn an_edit_keeps_the_operators_lines() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join(SETTINGS_FILE);
    let own = "# ADDRESS=old\nMASTER_OPTIONS='--tls-san a --tls-san=b'\n";
    fs::write(&path, format!("ADDRESS=192.0.2.1\n{own}")).unwrap();
    let mut settings = Settings::load(dir.path()).unwrap().unwrap();
    assert_eq!(settings.flag_values("MASTER_OPTIONS", "--tls-san"), ["a", "b"]);
    settings.set("ADDRESS", "192.0.2.2");
    settings.save(dir.path()).unwrap();
    assert_eq!(fs::read_to_string(path).unwrap(), format!("ADDRESS=\"192.0.2.2\"\n{own}"));
}

#[test]
fn an_installed_machine_is_found_with_its_units() {
    let dir = tempfile::tempdir().unwrap();
    let machine = machine(dir.path());
    let load = || Installed::load(&machine.config, &machine.data, false).unwrap();
    assert!(load().is_none());
    create_dir(&machine.config).unwrap();
    settings_with(&machine, 1).save(&machine.config).unwrap();
    assert_eq!(load().unwrap().units, [Unit::Agent]);
    machine.write_master_pki(&CertificateAuthority::new().unwrap(), None, None).unwrap();
    assert_eq!(load().unwrap().units, [Unit::Master]);
    machine.write_cluster_file("blue", &[machine.member()], true).unwrap();
    let found = load().unwrap();
    assert_eq!(found.units, [Unit::Master, Unit::Agent]);
    assert_eq!(found.urls(), ["https://192.0.2.1:7001"]);
}

#[test]
fn a_machine_behind_nat_listens_on_one_address_and_advertises_another() {
    let dir = tempfile::tempdir().unwrap();
    let plain = machine(dir.path());
    assert_eq!(settings_with(&plain, 1).get("AGENT_OPTIONS"), "");
    let nat_address = Some(Ipv4Addr::new(203, 0, 113, 1));
    let machine = Machine { nat_address, agent_options: vec!["--mtu=1300".into()], ..plain };
    let settings = settings_with(&machine, 1);
    assert_eq!(settings.get("ADDRESS"), "192.0.2.1");
    assert_eq!(settings.get("MASTERS"), "https://203.0.113.1:7001");
    assert_eq!(settings.get("AGENT_OPTIONS"), "--mtu=1300 --advertise-address=203.0.113.1");
    machine.write_master_pki(&CertificateAuthority::new().unwrap(), None, None).unwrap();
    let hosts = Tls::load(&machine.pki(), "master").unwrap().info().unwrap().hosts;
    assert!(hosts.iter().any(|host| host == "203.0.113.1"), "{hosts:?}");
    settings.save(&machine.config).unwrap();
    let found = Installed::load(&machine.config, &machine.data, false).unwrap().unwrap();
    assert_eq!(found.machine.member(), machine.member());
}

#[test]
fn an_agent_flag_is_removed_in_either_spelling() {
    let mut settings = Settings::default();
    settings.set("AGENT_OPTIONS", "--advertise-address a --label x=y --advertise-address=b");
    settings.set_agent_flag(ADVERTISE_FLAG, None);
    assert_eq!(settings.get("AGENT_OPTIONS"), "--label x=y");
}

#[test]
fn init_is_unfinished_only_until_the_cluster_exists() {
    let dir = tempfile::tempdir().unwrap();
    let machine = machine(dir.path());
    assert!(!machine.has_unfinished_init().unwrap());
    machine.mark_master_data(FOUNDING_PERMIT).unwrap();
    assert!(machine.has_unfinished_init().unwrap());
    fs::write(machine.data_dir(Unit::Master).join(IDENTITY), r#"{"incarnation": 7}"#).unwrap();
    assert!(!machine.has_unfinished_init().unwrap());
}

#[test]
fn a_new_address_keeps_the_masters_credential() {
    let dir = tempfile::tempdir().unwrap();
    let old = Machine { tls_sans: vec!["api.example.com".into()], ..machine(dir.path()) };
    old.write_master_pki(&CertificateAuthority::new().unwrap(), None, Some(NODE_LIFETIME)).unwrap();
    let info = || Tls::load(&old.pki(), "master").unwrap().info().unwrap();
    let before = info();
    Machine { address: [192, 0, 2, 9].into(), ..old.clone() }.certify_address().unwrap();
    let after = info();
    assert_eq!(after.id, before.id);
    for host in ["192.0.2.9", "api.example.com"] {
        assert!(after.hosts.iter().any(|name| name == host), "{after:?}");
    }
}

#[tokio::test]
async fn an_earlier_encryption_key_is_never_overwritten() {
    let dir = tempfile::tempdir().unwrap();
    let [old, new] = [(); 2].map(|()| Keys::from_text(&Keys::generate().unwrap()).unwrap());
    for one in [&old, &old, &new] {
        keys::install(dir.path(), Some(one)).await.unwrap();
    }
    assert_eq!(keys::files(dir.path()).len(), 2);
    let aside = format!("{KEY_FILE}.{}", old.ids()[0]);
    for (file, wanted) in [(KEY_FILE, &new), (aside.as_str(), &old)] {
        assert_eq!(Keys::load_optional(dir.path().join(file)).await.unwrap().ids(), wanted.ids());
    }
}

#[test]
fn a_key_that_was_set_aside_is_always_kept() {
    let kept = |name: &str, keep_current| keys::is_kept(&Path::new("pki").join(name), keep_current);
    assert!(kept("encryption.key.1a2b", false) && kept(KEY_FILE, true));
    assert!(!kept(KEY_FILE, false) && !kept("ca.key", true));
}

#[test]
fn an_agent_can_tell_that_its_machine_has_a_master() {
    let dir = tempfile::tempdir().unwrap();
    let machine = machine(dir.path());
    machine.write_master_pki(&CertificateAuthority::new().unwrap(), None, None).unwrap();
    assert!(!has_installed_master(&machine.pki()), "a cluster of `up` has no settings");
    fs::write(machine.config.join(SETTINGS_FILE), "CLUSTER=\"blue\"\n").unwrap();
    assert!(has_installed_master(&machine.pki()));
    fs::remove_file(machine.pki().join("master.crt")).unwrap();
    assert!(!has_installed_master(&machine.pki()));
}

#[test]
fn an_authority_that_is_there_is_taken_and_half_of_one_refused() {
    let dir = tempfile::tempdir().unwrap();
    let machine = machine(dir.path());
    let authority = CertificateAuthority::new().unwrap();
    machine.write_master_pki(&authority, None, None).unwrap();
    assert_eq!(machine.authority().unwrap().certificate(), authority.certificate());
    fs::remove_file(machine.pki().join("ca.key")).unwrap();
    assert!(machine.authority().unwrap_err().to_string().contains("without its ca.key"));
}

#[test]
fn a_machine_that_release_0_1_has_set_up_is_recognised() {
    let dir = tempfile::tempdir().unwrap();
    let pki = dir.path().join("pki");
    fs::create_dir(&pki).unwrap();
    let header = "# Settings of quorate-master.service and quorate-agent.service. Restart them after a change.";
    fs::write(dir.path().join(SETTINGS_FILE), format!("{header}\nCLUSTER=\"blue\"\n")).unwrap();
    assert!(is_installed(&pki, "blue") && !is_installed(&pki, "green"));
    fs::write(dir.path().join(SETTINGS_FILE), "CLUSTER=blue\n").unwrap();
    assert!(
        !is_installed(&pki, "blue"),
        "the first start of such a machine must found its cluster"
    );
}

#[test]
fn suggested_commands_name_directories_that_are_not_the_default() {
    let custom = machine(Path::new("/a b"));
    assert_eq!(custom.cluster_command("status"), "quorate status --cluster '/a b/etc'");
    assert_eq!(
        custom.local_command("leave"),
        "quorate leave --config-dir '/a b/etc' --data-dir '/a b/data'"
    );
    let default = Machine { config: CONFIG_DIR.into(), data: DATA_DIR.into(), ..custom };
    assert_eq!(default.cluster_command("status"), "quorate status");
    assert_eq!(default.local_command("leave"), "quorate leave");
}

#[test]
fn a_zone_is_checked_and_passed_to_the_master() {
    let zoned =
        Machine { member_options: vec!["--zone=a".into()], ..machine(Path::new("/unused")) };
    assert_eq!(zoned.master_options(), ["--join", "--zone=a"]);
    assert!(parse_zone("").is_err() && parse_zone("a b").is_err());
}
