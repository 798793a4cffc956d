//! Errors of loading a client's configuration.

use std::path::PathBuf;

const REMEDY: &str = "Set KUBECONFIG to a file from `quorate kubeconfig` or `quorate user add`";
const NOT_A_POD: &str = "KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT are not both set";

/// Why a [`crate::Config`] cannot be loaded. No message contains a token or a key.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// All kubeconfigs are missing or empty.
    #[error("no kubeconfig: {searched}. {}", REMEDY)]
    NoKubeconfig {
        /// Says where they were looked for.
        searched: String,
    },
    /// The process does not run in a pod.
    #[error("not running in a pod: {}. Use a kubeconfig", NOT_A_POD)]
    NotInCluster,
    /// Both of the above.
    #[error("no kubeconfig ({searched}), and not running in a pod ({}). {}", NOT_A_POD, REMEDY)]
    NotConfigured {
        /// Says where kubeconfigs were looked for.
        searched: String,
    },
    /// This directory has no token.
    #[error(
        "no service account token in {}; set `automountServiceAccountToken: true` in the pod's spec",
        .0.display()
    )]
    NoServiceAccount(PathBuf),
    /// A file is unreadable, or a setting is invalid or not supported.
    #[error("{location}: {problem}")]
    Invalid {
        /// The file and, if they are known, the line and the field.
        location: String,
        /// What is wrong, and the remedy.
        problem: String,
    },
}

impl ConfigError {
    pub(super) fn invalid(location: impl Into<String>, problem: impl Into<String>) -> Self {
        Self::Invalid { location: location.into(), problem: problem.into() }
    }
}

pub(super) fn searched(paths: &[PathBuf]) -> String {
    match paths {
        [] => "neither KUBECONFIG nor HOME names a path".to_owned(),
        [_] => format!("{} is missing or empty", listed(paths)),
        _ => format!("{} are missing or empty", listed(paths)),
    }
}

/// Paths for a message. CI systems keep whole kubeconfigs in variables, as text or in base64, and
/// one of those may be mistaken for a path.
pub(super) fn listed(paths: &[PathBuf]) -> String {
    const MAX_SHOWN_BYTES: usize = 300;
    let texts: Vec<_> = paths.iter().map(|path| path.to_string_lossy()).collect();
    let text = texts.join(", ");
    if text.len() > MAX_SHOWN_BYTES || text.contains(['\n', '{']) {
        return "the paths (not shown: they may be a kubeconfig's content)".to_owned();
    }
    text
}
