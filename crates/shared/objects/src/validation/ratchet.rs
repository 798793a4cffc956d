//! Validation ratcheting: applies a rule without locking objects that were stored before it existed.

use std::collections::HashSet;

use crate::error::{Errors, FieldError};

/// Reports the errors that `check` finds in `new` but not in `old`.
pub(crate) fn validate<T>(
    new: &T,
    old: Option<&T>,
    check: impl Fn(&T, &mut Errors),
    errors: &mut Errors,
) {
    let found = |object: &T, mut found: Errors| {
        check(object, &mut found);
        found.0
    };
    let mut current = found(new, Errors::default());
    if let Some(old) = old.filter(|_| !current.is_empty()) {
        let known = found(old, Errors::unbounded());
        if !known.is_empty() {
            // Known errors must not crowd out a new one.
            current = found(new, Errors::unbounded());
            remove_known(&mut current, &known);
        }
    }
    current.into_iter().for_each(|error| errors.push(error));
}

/// Removes the errors that are also in `known`. List indices are ignored, so that an item may
/// move; an error must therefore identify its item by its value or message.
pub(crate) fn remove_known(errors: &mut Vec<FieldError>, known: &[FieldError]) {
    let key = |error: &FieldError| {
        (error.path.replace(|c: char| c.is_ascii_digit(), ""), error.description())
    };
    let known: HashSet<_> = known.iter().map(key).collect();
    errors.retain(|error| !known.contains(&key(error)));
}
