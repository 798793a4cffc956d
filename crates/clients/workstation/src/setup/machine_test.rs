use super::*;

fn inspect(target: &str, server: &str, more: &str) -> Result<Machine> {
    let facts = format!("hostname=M1 glibc=2.36 time=1000 architecture=x86_64 {more}");
    let target = Target::parse(target).unwrap();
    Machine::new(&target, server.parse().ok(), &facts.replace(' ', "\n"), 1000)
}

/// The machine `mN` at 192.0.2.N, with further facts.
pub fn machine(n: u8, more: &str) -> Machine {
    let facts = format!("hostname=m{n} boot={n} ip=192.0.2.{n} {more}");
    inspect(&format!("host{n}"), "", &facts).unwrap()
}

#[test]
fn targets_are_validated() {
    for good in ["a", "me@a.test=192.0.2.1", "ssh://me@a:2222", "me@2001:db8::1"] {
        assert!(Target::parse(good).is_ok(), "{good}");
    }
    for bad in ["", "-v", "me@-v", "me@", "a b", "a;b", "a:22", "a=", "a=127.0.0.1"] {
        assert!(Target::parse(bad).is_err(), "{bad}");
    }
}

#[test]
fn chooses_among_addresses() {
    let flags = |target: &str, server: &str| {
        inspect(target, server, "ip=10.0.0.1 ip=10.1.0.1").map(|it| it.flags().join(" "))
    };
    assert_eq!(flags("a", "10.1.0.1").unwrap(), "--address=10.1.0.1");
    assert_eq!(flags("a=10.0.0.1", "10.1.0.1").unwrap(), "--address=10.0.0.1");
    let nat = flags("a=192.0.2.1", "10.1.0.1").unwrap();
    assert_eq!(nat, "--address=10.1.0.1 --advertise-address=192.0.2.1");
    assert!(flags("a", "127.0.0.1").unwrap_err().message().contains("a=IP"));
}

#[test]
fn reports_every_problem() {
    let facts = "glibc=2.17 free=9 time=1 hostname=a_b address=10.0.0.1";
    let message = inspect("a=10.0.0.2", "", facts).unwrap_err().message();
    for part in ["glibc 2.28", "9 MiB", "999 s", "node name", "set-address"] {
        assert!(message.contains(part), "{message}");
    }
}

#[test]
fn selects_the_package() {
    for (facts, file) in [
        ("architecture=aarch64", Some("quorate_1.0.0_arm64.deb")),
        ("architecture=aarch64 format=rpm", Some("quorate-1.0.0-1.aarch64.rpm")),
        ("version=1.0.0 package=unpacked", Some("quorate_1.0.0_amd64.deb")),
        ("version=1.0.0 package=installed", None),
    ] {
        assert_eq!(machine(1, facts).package("1.0.0").as_deref(), file);
    }
}
