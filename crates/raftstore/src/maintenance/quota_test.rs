use quorate_store::{CommandKind, KeyRange, LeaseGrantRequest, TxnRequest};

use super::*;

#[test]
fn pressure_follows_usage_and_free_space() {
    let of = |(bytes, free)| Pressure::of(bytes, 1000, free, 10);
    assert_eq!([(0, 99), (799, 99)].map(of), [Pressure::Low; 2]);
    assert_eq!([(800, 99), (899, 99), (0, 19)].map(of), [Pressure::None; 3]);
    assert_eq!([(900, 99), (999, 99)].map(of), [Pressure::Events; 2]);
    assert_eq!([(1000, 99), (0, 9)].map(of), [Pressure::Full; 2]);
}

#[test]
fn defrag_refused_without_enough_free_space() {
    let gib = 1 << 30;
    assert!(check_defrag_space(gib, 2 * gib).is_ok());
    let error = check_defrag_space(gib, gib).unwrap_err();
    assert!(error.to_string().contains("1024 MiB are free"), "{error}");
}

#[test]
fn pressure_rejects_events_first_and_never_deletes() {
    let room = SpacePressure::default();
    let event: Command = TxnRequest::put("/registry/events/default/x", "v").into();
    let nested = Op::Txn(TxnRequest::put("/registry/events/default/x", "v")).into();
    let nested: Command = TxnRequest { failure: vec![nested], ..TxnRequest::default() }.into();
    let pod: Command = TxnRequest::put("/registry/pods/default/x", "v").into();
    let lease = CommandKind::LeaseGrant(LeaseGrantRequest { id: 1, ttl_seconds: 1 }).into();
    let delete: Command = TxnRequest::delete(KeyRange::prefix("/registry/events/")).into();
    let taken = |command| room.check(command).is_ok();
    room.set(Pressure::None);
    assert!(taken(&event) && taken(&nested) && taken(&pod) && taken(&lease) && taken(&delete));
    room.set(Pressure::Events);
    assert!(!taken(&event) && !taken(&nested) && taken(&pod) && taken(&lease) && taken(&delete));
    room.set(Pressure::Full);
    assert!(!taken(&event) && !taken(&nested) && !taken(&pod) && !taken(&lease) && taken(&delete));
}

#[test]
fn essential_writes_may_exceed_quota() {
    let room = SpacePressure::default();
    let essential =
        Command { essential: true, ..TxnRequest::put("/registry/pods/a/b", "v").into() };
    let gib = 1 << 30;
    room.set(Pressure::of(9 * gib, 8 * gib, gib, 128 << 20));
    room.check(&essential).unwrap();
    for (bytes, free) in [(10 * gib, gib), (0, 1 << 20)] {
        room.set(Pressure::of(bytes, 8 * gib, free, 128 << 20));
        room.check(&essential).unwrap_err();
    }
}

#[test]
fn cluster_full_only_if_no_quorum_has_space() {
    let members = Membership::new_with_defaults(vec![(1..=3).collect()], 1..=3);
    let with = |pressures: &[Pressure]| {
        let state = |pressure: &Pressure| pb::StateReply {
            admitted: true,
            space_pressure: *pressure as u32,
            ..Default::default()
        };
        let others: Vec<_> = (2..).zip(pressures.iter().map(state)).collect();
        Pressure::Full.of_quorum(&members, &others)
    };
    assert_eq!(with(&[Pressure::Low, Pressure::Low]), Pressure::Low);
    assert_eq!(with(&[Pressure::Low, Pressure::Events]), Pressure::Events);
    assert_eq!(with(&[Pressure::Low, Pressure::Full]), Pressure::Full);
    assert_eq!(with(&[Pressure::Low]), Pressure::Full, "the third is down");
}
