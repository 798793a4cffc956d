use super::*;

#[test]
fn percentiles_are_values_that_were_measured() {
    let series = Series {
        system: "quorate".into(),
        how: FailureMode::Kill,
        what: "write".into(),
        millis: (1..=200).rev().map(f64::from).collect(),
    };
    let results = Results { series: vec![series], failed_writes: [("etcd".into(), 3)].into() };
    let table = results.table();
    assert!(table.contains("SIGKILL  write"), "{table}");
    assert!(table.contains("etcd: 3 writes failed"), "{table}");
    assert!(table.contains(" 200      100      190      198      200\n"), "{table}");
}

#[test]
fn medians_of_two_binaries_are_compared() {
    let mut results = Results::default();
    for millis in [30.0, 10.0, 900.0] {
        results.add("quorate", FailureMode::Kill, "write", millis);
    }
    assert!(results.ratios().is_empty());
    results.add("versus", FailureMode::Kill, "write", 20.0);
    results.add("versus", FailureMode::Kill, "watch event", 1.0);
    assert_eq!(results.ratios(), [(FailureMode::Kill, 30.0, 20.0)]);
    assert!(results.table().contains("ratio 1.50"), "{}", results.table());
}
