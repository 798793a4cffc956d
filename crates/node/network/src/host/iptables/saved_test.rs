use super::Position::{First, Last};
use super::*;

const OURS: &str = "-i qr+ -j ACCEPT";
const REJECT: &str = "-j REJECT --reject-with icmp-host-prohibited";
const SMTP: &str = "-p tcp -m tcp --dport 25 -j DROP";

fn filter(chain: &str, rules: &[&str]) -> Saved {
    let rules =
        rules.iter().map(|rule| format!("-A {chain} {rule}\n")).collect::<Vec<_>>().concat();
    let others = "-A reject -j REJECT\n-A bans -s 192.0.2.7/32 -j DROP\n-A loop -j loop\n\
                  -A DOCKER -j DROP\n-A libvirt -o virbr0 -j REJECT";
    Saved::parse(&format!("# v1.8\n*filter\n{rules}{others}\nCOMMIT\n"))
}

/// The index at which the rule ends up. Placing it again must change nothing.
fn index(chain: &str, position: Position, rules: &[&str]) -> usize {
    let mut saved = filter(chain, rules);
    saved.place("filter", chain, position, OURS);
    assert_eq!(saved.place("filter", chain, position, OURS), None, "{rules:?}");
    saved.rules("filter", chain).iter().position(|rule| rule == OURS).unwrap()
}

#[test]
fn parses_chains_and_rules_per_table() {
    let saved = Saved::parse("*nat\n:DOCKER - [0:0]\nCOMMIT\n*filter\n-A FORWARD -j DOCKER-USER\n");
    assert!(saved.chains().contains(&("nat".into(), "DOCKER".into())));
    assert!(saved.has("filter", "FORWARD", "-j DOCKER-USER"));
    assert!(!saved.has("nat", "FORWARD", "-j DOCKER-USER"));
}

#[test]
fn rules_precede_a_catch_all() {
    for last in [
        REJECT,
        "-j RETURN",
        "-j reject",
        "-i eth0 -j DROP",
        "-p tcp -j REJECT --reject-with tcp-reset",
        "-m conntrack --ctstate NEW -j DROP",
        "-m conntrack ! --ctstate RELATED,ESTABLISHED -j DROP",
        "-m comment --comment \"999 --drop -s all\" -j DROP",
    ] {
        assert_eq!(index("FORWARD", Last, &[SMTP, last]), 1, "{last}");
        assert_eq!(index("FORWARD", Last, &[SMTP, last, OURS]), 1, "{last}");
        assert_eq!(index("INPUT", First, &[SMTP, last, OURS]), 0, "{last}");
    }
}

#[test]
fn specific_rules_are_honoured() {
    for rule in [
        SMTP,
        "-d 192.0.2.7/32 -j REJECT",
        "-m set --match-set bad src -j DROP",
        "-m conntrack --ctstate INVALID -j DROP",
        "-m conntrack --ctstate RELATED,ESTABLISHED -j RETURN",
        "-p icmp -j DROP",
        "-j bans",
        "-j loop",
        "-j libvirt",
        "-j DOCKER",
    ] {
        assert_eq!(index("FORWARD", Last, &[rule, REJECT]), 1, "{rule}");
        assert_eq!(index("FORWARD", Last, &[OURS, rule, REJECT]), 1, "{rule}");
    }
    assert_eq!(index(USER_CHAIN, Last, &[OURS, "-i eth0 -j DROP", "-j RETURN"]), 1);
    assert_eq!(index(USER_CHAIN, Last, &["-s 10.0.0.0/8 -j RETURN", SMTP]), 0);
    assert_eq!(index("INPUT", First, &[SMTP, OURS, SMTP]), 1);
}

#[test]
fn a_move_is_one_transaction() {
    let script =
        filter("FORWARD", &[OURS, SMTP, REJECT, OURS]).place("filter", "FORWARD", Last, OURS);
    let delete = format!("-D FORWARD {OURS}\n");
    assert_eq!(script.unwrap(), format!("*filter\n{delete}{delete}-I FORWARD 2 {OURS}\nCOMMIT\n"));
}
