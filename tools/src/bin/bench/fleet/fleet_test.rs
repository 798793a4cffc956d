use super::*;

#[test]
fn each_missed_requirement_fails_the_run() {
    let check = |mb: f64, cpu: f64| {
        let mut figures = Comparison::new("quorate", BTreeMap::new());
        figures.add("versus", &row(LEADER_MEMORY, 1000), "MB", 900.0);
        figures.add("quorate", &row(LEADER_MEMORY, 1000), "MB", mb);
        figures.add("quorate", &row(CHANGE_CPU, 100), "ms", 10.0);
        figures.add("quorate", &row(CHANGE_CPU, 1000), "ms", cpu);
        check(&figures)
    };
    check(250.0, 12.9).unwrap();
    assert!(check(251.0, 12.9).unwrap_err().to_string().contains(LEADER_MEMORY));
    assert!(check(250.0, 13.1).unwrap_err().to_string().contains(CHANGE_CPU));
}
