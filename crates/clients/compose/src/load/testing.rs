//! Helpers for the loader's tests. Projects live in `/work/app`.

use super::{Options, load};
use crate::model::Service;
use crate::{Diagnostics, MemoryFiles, Project};

/// Files and options to load.
pub struct Fixture {
    pub options: Options,
    pub files: MemoryFiles,
}

impl Fixture {
    pub fn empty() -> Self {
        let options = Options { working_directory: "/work/app".into(), ..Options::default() };
        Self { options, files: MemoryFiles::default() }
    }

    pub fn new(compose: &str) -> Self {
        Self::empty().file("compose.yaml", compose)
    }

    /// A project with the service `web`, which has an image and these keys in flow style.
    pub fn web(keys: &str) -> Self {
        Self::new(&format!("services: {{web: {{image: web, {keys}}}}}"))
    }

    pub fn file(mut self, path: &str, contents: impl Into<Vec<u8>>) -> Self {
        let path = super::reader::absolute("/work/app".as_ref(), path);
        self.files = self.files.with(path, contents);
        self
    }

    pub fn variable(mut self, name: &str, value: &str) -> Self {
        self.options.environment.insert(name.into(), value.into());
        self
    }

    pub fn options(mut self, change: impl FnOnce(&mut Options)) -> Self {
        change(&mut self.options);
        self
    }

    #[track_caller]
    pub fn project(&self) -> Project {
        load(&self.options, &self.files).unwrap()
    }

    #[track_caller]
    pub fn service(&self) -> Service {
        self.project().services.remove("web").unwrap()
    }

    #[track_caller]
    pub fn errors(&self) -> Diagnostics {
        load(&self.options, &self.files).unwrap_err()
    }

    /// Asserts that loading fails with one diagnostic, which contains `expected`.
    #[track_caller]
    pub fn fails_with(&self, expected: &str) {
        let found = self.errors();
        assert!(found.len() == 1 && found.to_string().contains(expected), "{expected}:\n{found}");
    }

    /// Asserts that loading succeeds with one warning, which contains `expected`.
    #[track_caller]
    pub fn warns_with(&self, expected: &str) {
        let found = self.project().warnings;
        assert!(found.len() == 1 && found.to_string().contains(expected), "{expected}:\n{found}");
    }
}

/// The environment of a service as `NAME=value` separated by spaces.
pub fn environment(service: &Service) -> String {
    let pairs = service.environment.iter().map(|(name, value)| format!("{name}={value}"));
    pairs.collect::<Vec<_>>().join(" ")
}
