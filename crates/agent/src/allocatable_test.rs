use super::*;

const MACHINE: Amounts =
    Amounts { cpu_millis: 4000, memory_bytes: 8 * GIB, ephemeral_bytes: 100 * GIB };

fn options() -> AgentOptions {
    let mut options = AgentOptions::new("n", vec![], "/tmp".into(), [127, 0, 0, 1].into());
    options.eviction.hard = "memory.available<100Mi,nodefs.available<5Gi".parse().unwrap();
    options
}

#[test]
fn allocatable_is_capacity_minus_reservations_and_thresholds() {
    let budget = budget(&options(), MACHINE, 32_768).unwrap();
    assert_eq!(budget.node.capacity, MACHINE);
    let expected =
        Amounts { cpu_millis: 3900, memory_bytes: 8 * GIB - 356 * MIB, ephemeral_bytes: 94 * GIB };
    assert_eq!(budget.node.allocatable, expected);
    assert_eq!(budget.memory_limit, 8 * GIB - 256 * MIB);
    assert_eq!((budget.pids, budget.pod_pids), (Some(31_768), Some(15_884)));
}

#[test]
fn master_reservation_is_capped_at_a_quarter() {
    let options = AgentOptions { master_reserved: Some(Reservation::default()), ..options() };
    let expected =
        Amounts { cpu_millis: 3400, memory_bytes: 7 * GIB - 356 * MIB, ephemeral_bytes: 84 * GIB };
    assert_eq!(budget(&options, MACHINE, 0).unwrap().node.allocatable, expected);
    let small = Amounts { cpu_millis: 1000, memory_bytes: 1000 * MIB, ..MACHINE };
    let allocatable = budget(&options, small, 0).unwrap().node.allocatable;
    assert_eq!((allocatable.cpu_millis, allocatable.memory_bytes), (650, 550 * MIB));
}

#[test]
fn explicit_capacity_ignores_default_reservations() {
    let mut options = AgentOptions { cpu_millis: Some(1500), memory_bytes: Some(GIB), ..options() };
    options.master_reserved = Some(Reservation::default());
    let budget = budget(&options, MACHINE, 0).unwrap();
    let allocatable = budget.node.allocatable;
    assert_eq!((allocatable.cpu_millis, allocatable.memory_bytes), (1500, GIB));
    assert_eq!(budget.memory_limit, 7 * GIB - 256 * MIB, "--memory limits requests, not usage");

    options.master_reserved = None;
    options.system_reserved = "memory=124Mi".parse().unwrap();
    let budget = super::budget(&options, MACHINE, 0).unwrap();
    let allocatable = budget.node.allocatable;
    assert_eq!((allocatable.cpu_millis, allocatable.memory_bytes), (1500, 800 * MIB));
    assert_eq!(budget.memory_limit, 900 * MIB);
}

#[test]
fn pod_pid_limit_can_be_set_or_disabled() {
    for (flag, expected) in [(None, Some(32_768)), (Some(100), Some(100)), (Some(-1), None)] {
        let options = AgentOptions { pod_max_pids: flag, ..options() };
        assert_eq!(budget(&options, MACHINE, 4 << 20).unwrap().pod_pids, expected);
    }
}

#[test]
fn rejects_invalid_reservations() {
    for (text, message) in [
        ("memory", "RESOURCE=QUANTITY"),
        ("gpu=1", "unknown resource"),
        ("cpu=-1", "negative"),
        ("cpu=lots", "cpu: "),
        ("pid=1,pid=2", "twice"),
    ] {
        let error = text.parse::<Reservation>().unwrap_err().to_string();
        assert!(error.contains(message), "{text}: {error}");
    }
    let options = AgentOptions { system_reserved: "memory=8Gi".parse().unwrap(), ..options() };
    assert!(budget(&options, MACHINE, 0).unwrap_err().to_string().contains("no memory for pods"));
    let mut options = self::options();
    options.eviction.hard = "memory.available<100Gi".parse().unwrap();
    assert!(budget(&options, MACHINE, 0).unwrap_err().to_string().contains("no memory for pods"));
}
