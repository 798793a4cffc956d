use super::*;

fn everything() -> Capabilities {
    use Capability::{Clock, Disks, Docker, Members, Network, Nodes, Pods, Processes};
    Capabilities::from([Processes, Network, Disks, Members, Nodes, Pods, Docker, Clock])
}

fn refusal(text: &str) -> String {
    format!("{:#}", Plan::parse(text).expect_err(text))
}

#[test]
fn every_scenario_is_a_plan() {
    for (name, _, _) in SCENARIOS {
        let plan = Plan::scenario(name, 3).expect(name);
        assert!(plan.steps.len() >= 3, "{name}");
        assert_eq!(plan.seed, 3);
    }
    let error = Plan::scenario("nonsense", 1).expect_err("no such scenario").to_string();
    assert!(error.contains("partitions"), "{error}");
}

#[test]
fn the_same_seed_makes_the_same_plan_and_another_another() {
    let plan = |seed| Plan::random(seed, 50, &everything());
    assert_eq!(plan(7), plan(7));
    assert_ne!(plan(7), plan(8));
}

#[test]
fn a_plan_is_written_as_it_is_read() {
    let plan = Plan::random(7, 200, &everything());
    let yaml = quorate_yaml::to_string(&serde_json::to_value(&plan).expect("JSON")).expect("YAML");
    assert_eq!(Plan::parse(&yaml).expect("a plan"), plan);
}

#[test]
fn names_of_processes_are_allowed_and_mistakes_are_named() {
    let plan = Plan::parse("steps: [{faults: [{kill: m2}], hold-ms: 5}]").expect("a plan");
    assert_eq!(plan.steps[0].faults, [Fault::Kill(Selector::Named("m2".into()))]);
    assert_eq!((plan.steps[0].hold_ms, plan.steps[0].rest_ms), (5, default_ms()));
    for (text, part) in [
        ("steps: []", "at least one"),
        ("steps: [{faults: []}]", "no faults"),
        ("steps: [{faults: [{explode: m1}]}]", "explode"),
        ("steps: [{faults: [{kill: m1}], hold: 3}]", "hold"),
        ("steps: [{faults: [{wipe: majority}]}]", "more than one"),
        ("steps: [{faults: [grow, {replace: m1}]}]", "more than one"),
        ("steps: [{faults: [{damage: {who: all}}]}]", "exactly one master"),
        ("steps: [{faults: [{damage: {who: m1}}, {wipe: m2}]}]", "the only fault"),
        ("steps: [{faults: [{damage: {who: m1, stop: no, behind: true}}]}]", "stop: no"),
        ("steps: [{faults: [{cut-machine: m4}]}]", "not one machine"),
        ("steps: [{faults: [{kill-machine: all}]}]", "not one machine"),
        ("steps: [{faults: [{cut-machine: m1}, {cut-machine: m2}]}]", "exactly one"),
        ("steps: [{faults: [{reboot-machine: bind-db}]}, {faults: [drain]}]", "exactly one"),
        ("steps: [{faults: [{old-disk: m1}, {kill: m2}]}]", "must be the only fault"),
        ("steps: [{faults: [{old-disk: all}]}]", "one master"),
        ("steps: [{faults: [{reject: {who: n1}}]}]", "one master"),
        ("service-flows: true\nsteps: [{faults: [{cut-machine: m1}]}]", "service-flows"),
    ] {
        let error = refusal(text);
        assert!(error.contains(part), "{text}: {error}");
    }
}

#[test]
fn service_flows_are_opt_in_and_exclude_faults_that_stop_pods() {
    let plan = Plan::scenario("network", 1).expect("a scenario");
    assert!(plan.service_flows && plan.needs().contains(&Capability::Docker));
    let json = |plan: &Plan| serde_json::to_string(plan).expect("JSON");
    assert_eq!(Plan::parse(&json(&plan)).expect("a plan"), plan);
    assert!(!json(&Plan::scenario("kills", 1).expect("a scenario")).contains("service-flows"));
    for fault in ["kill-node", "cut-node", "drain", "delete-pod", "{kill-docker: n1}"] {
        let error = refusal(&format!("service-flows: true\nsteps: [{{faults: [{fault}]}}]"));
        assert!(error.starts_with("service-flows:"), "{error}");
    }
}

#[test]
fn a_plan_keeps_to_what_is_possible() {
    let within =
        |plan: Plan, capabilities: Capabilities| plan.within(&capabilities).expect("possible");
    let plan = within(Plan::random(7, 200, &everything()), Capabilities::new());
    assert!(plan.steps.iter().flat_map(|s| &s.faults).all(|fault| *fault == Fault::Transfer));
    let of_nodes = Capabilities::from([Capability::Nodes, Capability::Pods, Capability::Docker]);
    let masters = &everything() - &of_nodes;
    let plan = Plan::random(7, 200, &masters);
    let same = within(plan.clone(), masters.clone());
    assert_eq!(same, plan, "it uses what it may, and nothing else");
    assert_eq!(plan.needs(), masters);
    assert!(plan.steps.iter().flat_map(|s| &s.faults).all(Fault::spares_nodes));
}

#[test]
fn a_plan_of_which_nothing_is_possible_names_what_is_missing() {
    let masters = Capabilities::from([Capability::Processes, Capability::Network]);
    let plan = Plan::scenario("nodes", 1).expect("a scenario");
    let error = plan.within(&masters).expect_err("there are no nodes").to_string();
    assert!(error.contains("nodes (--nodes or --hollow;") && error.contains("pods ("), "{error}");
    assert!(!error.contains("network"), "{error}");
}

#[test]
fn a_step_is_quiet_when_the_leader_keeps_its_office() {
    let quiet = |faults: &str| {
        let plan = Plan::parse(&format!("steps: [{{faults: {faults}}}]")).expect(faults);
        plan.steps[0].is_quiet()
    };
    for faults in [
        "[{clock: {who: all, by-seconds: 3600}}, drain]",
        "[kill-node, {pause-docker: node}]",
        "[{pause: follower}, {clock: {who: leader, by-seconds: -90}}]",
        "[{cut: {who: follower, from: masters, direction: in}}]",
        "[{kill: n1}]",
    ] {
        assert!(quiet(faults), "{faults}");
    }
    for faults in [
        "[{kill: leader}]",
        "[{kill: m2}]",
        "[{kill: follower}, {slow: {who: follower, delay-ms: 50}}]",
        "[transfer, drain]",
        "[bridge]",
        "[{slow-disk: {who: follower, delay-ms: 50}}]",
    ] {
        assert!(!quiet(faults), "{faults}");
    }
}

#[test]
fn operators_faults_are_drawn_alone_and_only_on_request() {
    assert!(!Plan::random(7, 500, &everything()).needs().contains(&Capability::Operators));
    let mut capabilities = everything();
    capabilities.insert(Capability::Operators);
    let plan = Plan::random(7, 500, &capabilities);
    let yaml = quorate_yaml::to_string(&serde_json::to_value(&plan).expect("JSON")).expect("YAML");
    assert_eq!(Plan::parse(&yaml).expect("a valid plan"), plan);
    for fault in [
        "empty-disk",
        "old-disk",
        "clone-node",
        "join-twice",
        "reject",
        "distance",
        "other-options",
        "cut-off-backup",
    ] {
        assert!(yaml.contains(fault), "{fault}");
    }
}

#[test]
fn ordinary_clients_are_opt_in_and_need_master_faults() {
    let json = |plan: &Plan| serde_json::to_string(plan).expect("JSON");
    for name in ["unnoticed", "stalls"] {
        let plan = Plan::scenario(name, 1).expect(name);
        assert!(plan.ordinary_clients);
        assert_eq!(plan.needs(), Capabilities::from([Capability::Processes]));
        assert_eq!(Plan::parse(&json(&plan)).expect("a plan"), plan);
    }
    let random = json(&Plan::random(7, 500, &everything()));
    assert!(!random.contains("ordinary-clients") && !random.contains("stall"));
    for fault in ["kill-agent", "drain", "{stall: {who: n1, run-ms: 60}}", "{old-disk: m1}"] {
        let error = refusal(&format!("ordinary-clients: true\nsteps: [{{faults: [{fault}]}}]"));
        assert!(error.starts_with("ordinary-clients:"), "{error}");
    }
}

#[test]
fn lasting_faults_are_alone_and_always_cause_a_finding() {
    assert!(Plan::scenario("findings", 1).expect("a scenario").lasting_faults);
    for faults in [
        "transfer",
        "{kill: all}",
        "{kill: m1}, kill-agent",
        "{clock: {who: m1, by-seconds: 5}}",
        "{damage: {who: m1}}",
        "{cut-machine: m1}",
    ] {
        let error = refusal(&format!("lasting-faults: true\nsteps: [{{faults: [{faults}]}}]"));
        assert!(error.starts_with("lasting-faults: step 1"), "{error}");
    }
}
