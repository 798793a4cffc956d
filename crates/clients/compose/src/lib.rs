//! Reads Compose files and translates them into Kubernetes objects.
//!
//! [`load()`] turns files into a [`Project`], and [`translate`] turns that into objects. The crate
//! does no I/O: it sees files through [`Files`] and the environment through [`Options`].

mod diagnostic;
mod files;
mod load;
pub mod model;
pub mod translate;

pub use diagnostic::{Diagnostic, Diagnostics, Location, Severity};
pub use files::{FileKind, Files, MemoryFiles, Metadata};
pub use load::{Options, load, omitted_override, project_name, split_command};
pub use model::Project;
