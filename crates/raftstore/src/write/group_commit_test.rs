use super::*;

#[test]
fn split_respects_entry_limits() {
    let sizes = |commands| Vec::from_iter(split(commands).iter().map(|it| (it.len(), size(it))));
    let of = |size: usize| Bytes::from(vec![0; size]);
    let (most, half, double) = (MAX_ENTRY_COMMANDS, MAX_ENTRY_BYTES / 2, 2 * MAX_ENTRY_BYTES);
    assert_eq!(sizes(Vec::new()), []);
    assert_eq!(sizes(vec![of(1); most + 1]), [(most, most), (1, 1)]);
    assert_eq!(sizes(vec![of(half); 3]), [(2, 2 * half), (1, half)]);
    // A single command may exceed the byte limit.
    assert_eq!(sizes(vec![of(1), of(double), of(1)]), [(1, 1), (1, double), (1, 1)]);
}
