//! The requests that `compose up` makes of a node through a pod's annotations. Such a pod starts no
//! container: it waits with the reason [`ANSWERED`], and the message is the answer as JSON.

/// If `"true"`, the answer is the image's `Healthcheck`, `Shell` and `ExposedPorts` in Docker's format.
pub const DESCRIBE_IMAGE: &str = "compose.quorate.dev/describe-image";
/// Maps the names of pins to the Secrets that hold the parts of a tar archive, as JSON. The answer
/// lists the pins whose paths were created from their archives.
pub const SEED: &str = "compose.quorate.dev/seed";
pub const ANSWERED: &str = "ProbeAnswered";

/// The key of each Secret, and the name of the archive's first entry, which contains all others.
pub const SEED_ROOT: &str = "content";
pub const MAX_SEED_BYTES: usize = 16 << 20;
pub const MAX_SEED_ENTRIES: usize = 10_000;
