use super::{MAX_TOTAL_BYTES, MAX_WARNING_BYTES, MAX_WARNINGS, Warnings};

#[test]
fn warnings_are_printable_and_unique() {
    let warnings = Warnings::collecting();
    for text in ["a\n\"é\"", "b", "b"] {
        warnings.add(text);
    }
    assert_eq!(warnings.take(), ["a\\n\"\\u{e9}\"", "b"]);
}

#[test]
fn warnings_are_limited_in_number_and_size() {
    let warnings = Warnings::collecting();
    (0..100).for_each(|number| warnings.add(&number.to_string()));
    assert_eq!(warnings.take().len(), MAX_WARNINGS);
    (0..100).for_each(|number| warnings.add(&format!("{number}{}", "é".repeat(1000))));
    assert_eq!(warnings.take().len(), MAX_TOTAL_BYTES / MAX_WARNING_BYTES);
}
