//! Size budgets for what the agent derives from a pod. References let a small pod describe a huge
//! environment or volume, so each part is charged before it is built.

use std::cell::Cell;

/// Bytes that may still be derived.
pub struct Budget {
    left: Cell<usize>,
    exceeded: &'static str,
}

impl Budget {
    /// For a container's variables, or its command and arguments. Linux starts no process with more
    /// than 6 MiB of them.
    #[must_use]
    pub fn environment() -> Self {
        let exceeded = "env, envFrom, command or args expand to more than 8 MiB; pass large values \
                        in a volume";
        Self { left: Cell::new(8 << 20), exceeded }
    }

    /// For the files of all of a pod's ConfigMap, Secret, downward API and projected volumes.
    #[must_use]
    pub fn volume_files() -> Self {
        let exceeded = "the pod's ConfigMap, Secret and downward API files exceed 32 MiB; put large \
                        files in an image or a PVC";
        Self { left: Cell::new(32 << 20), exceeded }
    }

    /// # Errors
    /// If fewer bytes are left. The message names the limit and the remedy.
    pub fn charge(&self, bytes: usize) -> Result<(), String> {
        self.left.set(self.left.get().checked_sub(bytes).ok_or(self.exceeded)?);
        Ok(())
    }
}
