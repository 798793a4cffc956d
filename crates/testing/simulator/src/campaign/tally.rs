//! The table of a campaign's disk damages, by file class and kind.

use quorate_chaos::damage::{Damage, DamageKind, FileClass};

pub(super) fn print(damages: &[Damage]) {
    let row = |title: String, cells: [String; DamageKind::ALL.len()]| {
        println!("{title:14}{}", cells.map(|cell| format!("{cell:>10}")).concat());
    };
    row(format!("{} damages", damages.len()), DamageKind::ALL.map(|kind| format!("{kind:?}")));
    for class in FileClass::ALL {
        let count = |kind| damages.iter().filter(|it| (it.class, it.kind) == (class, kind)).count();
        row(format!("{class:?}"), DamageKind::ALL.map(|kind| count(kind).to_string()));
    }
}
