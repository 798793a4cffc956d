use tempfile::TempDir;

use super::*;

/// In the order of [`FileClass::ALL`].
const FILES: [&str; 8] = [
    "log/000004.log",
    "state/MANIFEST-000005",
    "state/000009.sst",
    "log/CURRENT",
    "log.extent",
    "identity.copy.json",
    "snapshots/built-0/CURRENT",
    "repairs.json",
];
const OLD: &[u8] = b"older";
const NEW: &[u8] = &[0xff; 10_000];

fn directory(paths: &[&str]) -> (TempDir, OlderFiles) {
    let (data, mut older) = (tempfile::tempdir().unwrap(), OlderFiles::default());
    for bytes in [OLD, NEW] {
        for path in paths.iter().map(|path| data.path().join(path)) {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, bytes).unwrap();
        }
        older.remember(data.path()).unwrap();
    }
    (data, older)
}

#[test]
fn each_kind_changes_exactly_one_file_of_each_class() {
    for (seed, (class, path)) in (0..).zip(FileClass::ALL.into_iter().zip(FILES)) {
        for kind in DamageKind::ALL {
            let (data, older) = directory(&FILES);
            let damage = inflict(data.path(), &older, Some(class), Some(kind), seed);
            let damage = damage.unwrap().unwrap();
            let mut after = files::read_all(data.path()).unwrap();
            let bytes = after.remove(Path::new(path));
            assert_eq!(after.values().filter(|it| *it == NEW).count(), FILES.len() - 1, "{damage}");
            assert_eq!(bytes.is_none(), kind == DamageKind::Remove, "{damage}");
            let bytes = bytes.unwrap_or_default();
            let zero_bits = bytes.iter().map(|byte| byte.count_zeros() as usize).sum::<usize>();
            let is_as_named = match kind {
                DamageKind::Flip => zero_bits == 1,
                DamageKind::ZeroRange => (8..=8 * BLOCK_BYTES).contains(&zero_bits),
                DamageKind::ZeroTail => zero_bits == 8 * (NEW.len() - damage.offset),
                DamageKind::ZeroAll => zero_bits == 8 * NEW.len(),
                DamageKind::Cut | DamageKind::Remove => bytes == NEW[..damage.offset],
                DamageKind::Revert => bytes == OLD,
            };
            assert!(is_as_named && bytes != NEW, "{damage}");
        }
    }
}

#[test]
fn seeds_repeat_and_reach_every_class_and_kind() {
    let damage = |seed: u64| {
        let (data, older) = directory(&FILES);
        inflict(data.path(), &older, None, None, seed).unwrap().unwrap()
    };
    let all: Vec<Damage> = (0..100).map(damage).collect();
    assert_eq!(all[7], damage(7));
    assert!(FileClass::ALL.iter().all(|class| all.iter().any(|it| it.class == *class)));
    assert!(DamageKind::ALL.iter().all(|kind| all.iter().any(|it| it.kind == *kind)));
}

#[test]
fn files_that_are_set_aside_or_temporary_are_spared() {
    let (data, older) = directory(&["damaged/log/CURRENT", "scratch/log.extent"]);
    assert_eq!(inflict(data.path(), &older, None, None, 1).unwrap(), None);
}

#[test]
fn a_damage_that_changes_nothing_is_not_reported() {
    let (data, mut older) = directory(&[]);
    fs::write(data.path().join("LOCK"), "").unwrap();
    fs::write(data.path().join("log.extent"), [0_u8; 64]).unwrap();
    older.remember(data.path()).unwrap();
    for kind in [DamageKind::ZeroRange, DamageKind::ZeroAll, DamageKind::Revert] {
        assert_eq!(inflict(data.path(), &older, None, Some(kind), 1).unwrap(), None);
    }
}
