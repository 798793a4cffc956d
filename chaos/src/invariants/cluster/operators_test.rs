use super::*;
use crate::evidence::Check;
use crate::invariants::violations;

#[test]
fn each_invariant_reports_its_own_failed_checks() {
    let all = [
        (WRITES, CheckKind::Writes),
        (NAMES, CheckKind::Names),
        (SETTINGS, CheckKind::Settings),
        (BACKUP, CheckKind::Backup),
        (ADMISSION, CheckKind::Admission),
        (MEMBERS, CheckKind::Members),
        (SAFE_SWAPS, CheckKind::SafeSwaps),
        (STABLE_ROLES, CheckKind::StableRoles),
    ];
    let both = |(_, kind): &(Invariant, CheckKind)| {
        [None, Some(format!("{kind:?}"))].map(|failure| Check { kind: *kind, failure })
    };
    let evidence = Evidence { checks: all.iter().flat_map(both).collect(), ..Evidence::default() };
    for (invariant, kind) in &all {
        assert_eq!(violations(invariant, &evidence), [format!("{kind:?}")]);
    }
}
