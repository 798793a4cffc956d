use super::*;

#[test]
fn default_percentages_are_capped_on_large_disks() {
    let defaults = Thresholds::default();
    assert_eq!(defaults.disk_bytes(10 << 30), 1 << 30);
    assert_eq!(defaults.disk_bytes(500 << 30), 2 << 30);
    assert_eq!(defaults.of(Signal::ImageBytes, 500 << 30), 2 << 30);
    assert_eq!(defaults.memory_bytes(64 << 30), 100 << 20);
}

#[test]
fn only_listed_signals_have_a_threshold() {
    let given: Thresholds = "memory.available<2.5%, nodefs.available<1Gi".parse().unwrap();
    assert_eq!(given.memory_bytes(1000), 25);
    assert_eq!(given.disk_bytes(500 << 30), 1 << 30);
    assert_eq!(given.of(Signal::Pids, 1000), 0);
    assert_eq!("".parse::<Thresholds>().unwrap().memory_bytes(1 << 30), 0);
}

#[test]
fn thresholds_round_trip_through_display() {
    for thresholds in [Thresholds::default(), "pid.available<0.25%".parse().unwrap()] {
        assert_eq!(thresholds.to_string().parse::<Thresholds>().unwrap(), thresholds);
    }
}

#[test]
fn parse_errors_name_the_problem() {
    for (text, expected) in [
        ("memory.available>1Gi", "expected SIGNAL<AMOUNT"),
        ("memory.free<1Gi", "use one of memory.available"),
        ("memory.available<lots", "invalid amount \"lots\""),
        ("memory.available<-1", "invalid amount"),
        ("nodefs.available<100%", "invalid amount"),
        ("nodefs.available<NaN%", "invalid amount"),
    ] {
        let error = text.parse::<Thresholds>().unwrap_err().to_string();
        assert!(error.contains(expected), "{text}: {error}");
    }
}
