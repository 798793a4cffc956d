//! Notices a volume that has lost its data, as on a machine that returns with a new disk.

use std::path::Path;

use jiff::{SignedDuration, Timestamp};

/// A PV is provisioned for its first pod, so its directory is at most this much younger.
const FIRST_USE: SignedDuration = SignedDuration::from_mins(5);
/// A directory of this age was created for the pod that is starting.
const JUST_NOW: SignedDuration = SignedDuration::from_mins(1);

/// The text of a warning if `folder` is empty and new, although its PV is not.
pub(super) fn warning(folder: &Path, provisioned: Timestamp, now: Timestamp) -> Option<String> {
    let is_empty = std::fs::read_dir(folder).ok()?.next().is_none();
    let metadata = std::fs::metadata(folder).ok()?;
    let changed =
        Timestamp::try_from(metadata.created().or_else(|_| metadata.modified()).ok()?).ok()?;
    let is_recreated = is_empty
        && now.duration_since(changed) < JUST_NOW
        && changed.duration_since(provisioned) > FIRST_USE;
    is_recreated.then(|| {
        format!(
            "it is new and empty on this node, although it was provisioned {} ago; if it had data, \
             bring that back with `quorate volume restore`",
            quorate_objects::time::age(provisioned, now)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_and_empty_directory_of_an_old_volume_is_reported() {
        let folder = tempfile::tempdir().unwrap();
        let (now, hour) = (quorate_objects::time::timestamp(), SignedDuration::from_hours(1));
        assert!(warning(folder.path(), now - hour, now).unwrap().contains("60m ago"));
        assert_eq!(warning(folder.path(), now, now), None);
        assert_eq!(warning(folder.path(), now - hour, now + hour), None);
        std::fs::write(folder.path().join("row"), "1").unwrap();
        assert_eq!(warning(folder.path(), now - hour, now), None);
    }
}
