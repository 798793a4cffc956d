//! Controller framework: the `Controller` trait and its worker loop, the work queue, the client
//! through which controllers read and write, and the error types.

pub mod context;
pub mod controller;
pub mod error;
pub(crate) mod metrics;
pub mod queue;

pub use self::context::{Context, controller_key, key_of};
pub use self::controller::{Controller, Requeue};
pub use self::error::ControllerError;
pub use self::queue::Key;
