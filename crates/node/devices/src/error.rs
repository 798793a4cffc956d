//! Errors of allocation, and of the registration socket.

use std::io;

use thiserror::Error;

/// Why a container cannot have its devices of one resource yet.
#[derive(Debug, Error)]
pub enum DeviceError {
    #[error(
        "this node has no {resource}; run its device plugin here, add it to the node's capacity, \
         or use another node"
    )]
    Missing { resource: String },
    #[error("the device plugin of {resource} is unavailable: {why}")]
    Unavailable { resource: String, why: String },
    #[error(
        "the container needs {wanted} of {resource}, and this node has {free} that are healthy and \
         free; wait, or delete the pod so that it is scheduled again"
    )]
    TooFew { resource: String, wanted: usize, free: usize },
    #[error("resources.limits: a container can have at most {limit} of {resource}")]
    TooMany { resource: String, limit: usize },
    #[error("the device plugin of {resource} failed: {source}; see its log")]
    Call { resource: String, source: CallError },
    #[error(
        "the device plugin of {resource} returned the CDI device {name}, but CDI is off in this \
         node's Docker; use Docker 25 or later with \"features\": {{\"cdi\": true}} in daemon.json, \
         and restart the agent"
    )]
    NoCdi { resource: String, name: String },
}

/// A failed call to a plugin.
#[derive(Debug, Error)]
#[error("{method}: {message:.500}")]
pub struct CallError {
    pub(crate) method: &'static str,
    pub(crate) message: String,
}

/// Why the agent does not serve the registration socket.
#[derive(Debug, Error)]
pub(crate) enum SocketError {
    #[error("another agent or a kubelet serves it; give this agent its own --kubelet-dir")]
    Taken,
    #[error(
        "a kubelet uses it; give this agent its own --kubelet-dir, or remove {0} there if the \
         kubelet is gone"
    )]
    Kubelet(&'static str),
    #[error(transparent)]
    Io(#[from] io::Error),
}
