//! Replica limit: the maximum number of pods of one workload.

use crate::error::Errors;

/// Pods that one Deployment, ReplicaSet, StatefulSet or Job may ask for at once. Kubernetes has the
/// same limit for Indexed Jobs.
pub const MAX_REPLICAS: i32 = 100_000;

/// Refuses a count above the limit, unless the stored object already had at least as many: it can
/// still be edited, scaled down and deleted.
pub(crate) fn validate<T>(
    new: &T,
    old: Option<&T>,
    path: &str,
    count_of: fn(&T) -> Option<i32>,
    errors: &mut Errors,
) {
    let (new, old) = (count_of(new), old.and_then(count_of));
    if let Some(count) = new.filter(|count| *count > MAX_REPLICAS && new > old) {
        let text = format!(
            "must be less than or equal to {MAX_REPLICAS}; split a larger workload into several"
        );
        errors.invalid(path, count, text);
    }
}
