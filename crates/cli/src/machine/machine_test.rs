use std::path::Path;

use super::*;

fn machine(dir: &Path) -> Machine {
    Machine {
        name: "m1".into(),
        address: [192, 0, 2, 1].into(),
        config: dir.join("etc"),
        data: dir.join("data"),
        start: false,
    }
}

fn cluster(machine: &Machine) -> Cluster {
    Cluster {
        id: "blue".into(),
        masters: vec![machine.member()],
        master_options: vec!["--join".into(), "--election-ms=2000".into()],
    }
}

#[test]
fn commands_are_those_of_the_units_with_the_settings() {
    let machine = machine(Path::new("/tmp/x"));
    let settings = machine.settings(&cluster(&machine));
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
    let two = Cluster { masters: vec![machine.member(); 2], ..cluster(&machine) };
    let settings = machine.settings(&two);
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
fn the_settings_are_read_alike_by_systemd_and_by_a_shell() {
    let machine = machine(Path::new("/tmp/x"));
    let two = Cluster { masters: vec![machine.member(); 2], ..cluster(&machine) };
    let text = systemd::environment(&machine.settings(&two));
    let script = format!("{text}\nprintf %s \"$INITIAL|$MASTER_OPTIONS\"");
    let output = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
    let one = "m1=https://192.0.2.1:7001,https://192.0.2.1:7101";
    let wanted = format!("{one};{one}|--join --election-ms=2000");
    assert_eq!(String::from_utf8_lossy(&output.stdout), wanted);
}

#[tokio::test]
async fn a_machine_that_belongs_to_a_cluster_is_left_alone() {
    let dir = tempfile::tempdir().unwrap();
    let machine_args = || MachineArgs {
        address: Ipv4Addr::LOCALHOST,
        name: Some("m1".into()),
        no_start: true,
        config_dir: dir.path().to_owned(),
        data_dir: dir.path().to_owned(),
    };
    let machine = Machine::new(machine_args(), &[]).await.unwrap();
    machine.set_up(&cluster(&machine), &[Unit::Master]).unwrap();
    let found = quorate_client::ClusterFile::load(dir.path()).unwrap();
    assert_eq!(found.urls(), ["https://127.0.0.1:7001"]);
    let refused = Machine::new(machine_args(), &[]).await.unwrap_err().to_string();
    assert!(refused.contains("already belongs to a cluster"), "{refused}");
}

#[test]
fn an_agent_can_tell_that_its_machine_has_a_master() {
    let dir = tempfile::tempdir().unwrap();
    let machine = machine(dir.path());
    machine.write_master_pki(&CertificateAuthority::new().unwrap(), None).unwrap();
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
    pki::write_ca(&machine.pki(), &authority).unwrap();
    assert_eq!(machine.authority().unwrap().certificate(), authority.certificate());
    fs::remove_file(machine.pki().join("ca.key")).unwrap();
    assert!(machine.authority().unwrap_err().to_string().contains("without its ca.key"));
}

#[tokio::test]
async fn a_master_needs_an_address_of_this_machine() {
    let dir = tempfile::tempdir().unwrap();
    let machine_args = MachineArgs {
        address: [192, 0, 2, 1].into(),
        name: Some("m1".into()),
        no_start: true,
        config_dir: dir.path().to_owned(),
        data_dir: dir.path().to_owned(),
    };
    let refused = Machine::new(machine_args, &[Unit::Master]).await.unwrap_err().to_string();
    assert!(refused.contains("--address 192.0.2.1"), "{refused}");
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
