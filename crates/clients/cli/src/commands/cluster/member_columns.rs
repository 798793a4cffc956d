//! The optional columns of the tables of masters.

use quorate_client::v1::Member;

/// Appends ZONE and PRIORITY to `rows`, which start with the headings, if a master sets them.
pub(super) fn append(rows: &mut [Vec<String>], masters: &[(&str, Option<u32>)]) {
    let Some((headings, rows)) = rows.split_first_mut() else { return };
    if masters.iter().any(|(zone, _)| !zone.is_empty()) {
        headings.push("ZONE".to_owned());
        for (row, &(zone, _)) in rows.iter_mut().zip(masters) {
            row.push(String::from(if zone.is_empty() { "-" } else { zone }));
        }
    }
    if masters.iter().filter_map(|it| it.1).any(|it| it != Member::DEFAULT_PRIORITY) {
        headings.push("PRIORITY".to_owned());
        for (row, (_, priority)) in rows.iter_mut().zip(masters) {
            row.push(priority.map_or_else(|| "-".to_owned(), |it| it.to_string()));
        }
    }
}
