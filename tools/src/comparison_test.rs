use super::*;

fn comparison(systems: &[&'static str]) -> Comparison<&'static str> {
    Comparison::new("ours", systems.iter().map(|name| (*name, format!("{name} 1.0"))).collect())
}

#[test]
fn every_system_goes_first_in_turn() {
    let order = comparison(&["a", "b", "ours"]).schedule(3);
    let order: Vec<String> = order.iter().map(|(round, name)| format!("{round}{name}")).collect();
    assert_eq!(order.join(" "), "1a 1b 1ours 2b 2ours 2a 3ours 3a 3b");
}

#[test]
fn a_higher_rate_and_a_lower_cost_are_advantages() {
    let mut results = comparison(&["a", "ours"]);
    for (system, rate, delay) in [("a", 100.0, 8.0), ("ours", 200.0, 1.0), ("ours", 400.0, 3.0)] {
        results.add(system, "puts", "/s", rate);
        results.add(system, "delay", "ms", delay);
    }
    results.add("ours", "puts", "/s", 300.0);
    results.add("ours", "delay", "ms", 2.0);
    results.add("ours", "running", "/s", 50.0);
    assert_eq!(
        results.to_string(),
        "| Median of the rounds |     a |  ours | times better than a |\n\
         | -------------------- | ----- | ----- | ------------------- |\n\
         | puts [/s]            | 100.0 | 300.0 |                3.00 |\n\
         | delay [ms]           | 8.000 | 2.000 |                4.00 |\n\
         | running [/s]         |     - |  50.0 |                   - |\n\
         \na: a 1.0\nours: ours 1.0"
    );
    assert_eq!(
        results.to_json()["figures"][0],
        json!({"name": "puts", "unit": "/s", "times_better": 3.0, "a": 100.0, "ours": 300.0,
               "a_rounds": [100.0], "ours_rounds": [200.0, 400.0, 300.0]})
    );
}

#[test]
fn there_are_no_ratios_without_the_subject() {
    assert!(!comparison(&["a", "b"]).to_string().contains("times better"));
}
