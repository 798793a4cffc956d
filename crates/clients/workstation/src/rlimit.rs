//! The file descriptor limit (`RLIMIT_NOFILE`) of this process.

use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// `OPEN_MAX`: macOS may refuse a higher soft limit, even where there is no hard limit.
const MACOS_LIMIT: u64 = 10_240;

/// Raises the soft limit to the hard limit. The usual 1024 is meant for programs that use `select`; here
/// each connection takes a descriptor, and the store exits when it cannot open a file.
///
/// # Errors
/// When the system refuses; the limit is as it was then.
pub fn raise_limit() -> nix::Result<()> {
    let (now, most) = getrlimit(Resource::RLIMIT_NOFILE)?;
    let wanted = if cfg!(target_os = "macos") { MACOS_LIMIT.clamp(now, most) } else { most };
    setrlimit(Resource::RLIMIT_NOFILE, wanted, most)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_file_that_is_allowed_is_refused() {
        raise_limit().unwrap();
        let (now, most) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
        assert_eq!(now, most);
    }
}
