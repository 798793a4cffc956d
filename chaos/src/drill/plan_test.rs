use super::*;

const PROBE: &str = "{name: home, http: {service: web}}";
const STEP: &str = "{fault: kill-pod}";

fn parse(probe: &str, step: &str) -> Result<DrillPlan> {
    DrillPlan::parse(&format!("probes: [{probe}]\nsteps: [{step}]\n"))
}

#[test]
fn the_manuals_plan_is_valid() {
    let manual = include_str!("../../../docs/reference/drills.md");
    let plan = manual.split("```yaml\n").nth(1).unwrap().split("```").next().unwrap();
    assert!(DrillPlan::parse(plan).unwrap().steps.len() > 3);
}

#[test]
fn amounts_and_durations_take_their_usual_forms() {
    let probe = "{name: a, command: [x], max-errors: 2.5%, max-recovery: 3}";
    let plan = parse(probe, "{fault: pause-pod, pods: all}, {fault: delete-pod, pods: 2}").unwrap();
    assert_eq!(plan.probes[0].max_errors, Some(Amount::Percent(2.5)));
    assert_eq!(plan.probes[0].max_recovery, Some(Duration::from_secs(3)));
    let steps: Vec<_> =
        plan.steps.iter().map(|it| (it.pods.unwrap().of(5), it.duration().as_secs())).collect();
    assert_eq!(steps, [(5.0, 10), (2.0, 0)]);
}

#[test]
fn a_scalar_takes_the_type_of_its_field() {
    let probes = "[{name: 1, command: [sleep, 1.10, true]}, {name: b, http: {service: web, port: 80, headers: }}]";
    let text = format!("target:\nprobes: {probes}\nsteps: [{STEP}]\n");
    let plan = DrillPlan::parse(&text).unwrap();
    assert_eq!(plan.probes[0].command.as_deref().unwrap(), ["sleep", "1.10", "true"]);
    assert_eq!(plan.probes[1].service(), Some(("web", Some(80))));

    let refusal = |text: &str| DrillPlan::parse(text).unwrap_err().to_string();
    let error = refusal(&text.replace("80", "70000"));
    assert!(error.starts_with("probes[1].http.port: ") && error.ends_with("at line 2"), "{error}");
    assert!(refusal(&format!("{text}---\n{text}")).contains("several documents"));
    assert!(refusal("# nothing").contains("empty"));
}

#[test]
fn a_compose_service_becomes_a_selector() {
    let workload = Workload {
        project: Some("my_shop".into()),
        service: Some("my_db".into()),
        ..Workload::default()
    };
    assert_eq!(
        workload.labels(),
        "compose.quorate.dev/project=my_shop,compose.quorate.dev/service=my-db"
    );
    assert_eq!(workload.namespace().as_deref(), Some("my-shop"));
}

#[test]
fn errors_name_the_field() {
    let cases = [
        (PROBE, "{fault: kil-pod}", "steps[0].fault: unknown fault \"kil-pod\"; use one of"),
        (PROBE, "{fault: pause-pod, duration: 11m}", "steps[0].duration: must be"),
        (PROBE, "{fault: pause-pod, duraton: 1s}", "unknown field `duraton`"),
        (PROBE, "{fault: kill-pod, node: m1}", "steps[0]: node: does not apply"),
        (PROBE, "{fault: drain-node, zone: a}", "zone: does not apply"),
        (PROBE, "{fault: cut-node, node: m1, zone: a}", "zone: does not apply"),
        (PROBE, "{fault: kill-pod, pods: 0}", "pods: must be at least 1"),
        (PROBE, "{fault: kill-pod, selector: ''}", "selector: is empty"),
        (PROBE, "{fault: kill-pod, service: 'a,b=c'}", "service: not a valid name"),
        (PROBE, "{fault: partition}", "set with or addresses"),
        (PROBE, "", "steps: give between"),
        ("{name: a, command: [x], interval: 11s}", "{fault: pause-pod}", "probe a could miss it"),
        ("", STEP, "probes: give between"),
        ("{name: a}", STEP, "probes[0]: set exactly one of"),
        ("{name: a, http: {url: web}}", STEP, "probes[0]: http: url: expected"),
        ("{name: a, tcp: {address: web}}", STEP, "expected HOST:PORT"),
        ("{name: a, command: [x], max-errors: 101%}", STEP, "probes[0].max-errors: expected"),
        ("{name: a, command: [x], max-latency: 5s}", STEP, "less than the timeout"),
        ("{name: a, command: [x]}, {name: a, command: [x]}", STEP, "probes[1]: name: a is taken"),
    ];
    for (probe, step, expected) in cases {
        let error = format!("{:#}", parse(probe, step).unwrap_err());
        assert!(error.contains(expected), "{error}");
    }
}
