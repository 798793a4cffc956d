use super::*;

#[test]
fn split_respects_entry_limits() {
    let sizes = |commands: Vec<Bytes>| {
        let parts = split(commands);
        parts.iter().map(|part| (part.len(), size(part))).collect::<Vec<_>>()
    };
    let of = |size: usize| Bytes::from(vec![0; size]);
    assert_eq!(sizes(Vec::new()), []);
    assert_eq!(
        sizes(vec![of(1); MAX_ENTRY_COMMANDS + 1]),
        [(MAX_ENTRY_COMMANDS, MAX_ENTRY_COMMANDS), (1, 1)]
    );
    let half = MAX_ENTRY_BYTES / 2;
    assert_eq!(sizes(vec![of(half); 3]), [(2, 2 * half), (1, half)]);
    // A single command may exceed the byte limit.
    assert_eq!(
        sizes(vec![of(1), of(2 * MAX_ENTRY_BYTES), of(1)]),
        [(1, 1), (1, 2 * MAX_ENTRY_BYTES), (1, 1)]
    );
}
