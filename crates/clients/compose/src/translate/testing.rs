//! Helpers for the tests: translate the text of a Compose file in `/app`.

use serde_json::Value;

use super::{Application, TranslateOptions, Workload, translate};
use crate::{Diagnostics, MemoryFiles, Options, load};

pub fn try_with(
    text: &str,
    files: MemoryFiles,
    options: &TranslateOptions,
) -> Result<Application, Diagnostics> {
    let files = files.with("/app/compose.yaml", text);
    let project = load(&Options { working_directory: "/app".into(), ..Options::default() }, &files);
    translate(&project.unwrap(), options, &files)
}

pub fn with_files(text: &str, files: MemoryFiles) -> Application {
    try_with(text, files, &TranslateOptions::default()).unwrap()
}

pub fn application(text: &str) -> Application {
    with_files(text, MemoryFiles::default())
}

/// A file with one service, `web`, that has an image and the entries of a flow mapping.
pub fn web_file(keys: &str) -> String {
    format!("services:\n  web: {{image: app, {keys}}}\n")
}

pub fn web(keys: &str) -> Application {
    application(&web_file(keys))
}

/// The printed diagnostics of a file that the translation refuses.
pub fn errors(text: &str) -> String {
    try_with(text, MemoryFiles::default(), &TranslateOptions::default()).unwrap_err().to_string()
}

#[track_caller]
pub fn assert_refused(keys: &str, expected: &str) {
    let found = errors(&web_file(keys));
    assert!(found.contains("error: compose.yaml:2: services.web"), "{found}");
    assert!(found.contains(expected), "{found}");
}

impl Application {
    pub(super) fn workload(&self, service: &str) -> &Workload {
        self.workloads.iter().find(|workload| workload.service == service).unwrap()
    }

    pub(super) fn template(&self, service: &str) -> &Value {
        &self.workload(service).object["spec"]["template"]
    }

    pub(super) fn pod(&self, service: &str) -> &Value {
        &self.template(service)["spec"]
    }

    pub(super) fn container(&self, service: &str) -> &Value {
        &self.pod(service)["containers"][0]
    }

    pub(super) fn claims(&self, service: &str) -> Vec<&str> {
        let volumes = self.pod(service)["volumes"].as_array().into_iter().flatten();
        volumes.filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str()).collect()
    }

    pub(super) fn of_kind(&self, kind: &str) -> Vec<&Value> {
        self.objects().filter(|object| object["kind"] == kind).collect()
    }

    pub(super) fn find(&self, kind: &str, name: &str) -> &Value {
        let mut objects = self.of_kind(kind).into_iter();
        objects.find(|object| object["metadata"]["name"] == name).expect(name)
    }

    #[track_caller]
    pub(super) fn assert_warns(&self, expected: &str) {
        let found = self.warnings.iter().any(|warning| warning.to_string().contains(expected));
        assert!(found, "no \"{expected}\" in {:#?}", self.warnings);
    }
}
