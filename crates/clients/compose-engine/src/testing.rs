//! Projects and stored objects for unit tests.

use quorate_cli::json::{name, text};
use quorate_client::Object;
use quorate_compose::translate::{Application, TranslateOptions, spec_of, translate};
use quorate_compose::{MemoryFiles, Options, Project, load};
use quorate_objects::compose::SERVICE_LABEL;
use quorate_objects::own::operation::Phase;
use quorate_objects::own::release::{Release, Status};
use serde_json::{Value, json};

use crate::docker::LocalImage;

/// Loads and translates a Compose file as project `app`.
pub fn project(yaml: &str) -> (Project, Application) {
    let files = MemoryFiles::default().with("/app/compose.yaml", yaml);
    let options = Options { working_directory: "/app".into(), ..Options::default() };
    let project = load(&options, &files).unwrap();
    let application = translate(&project, &TranslateOptions::default(), &files).unwrap();
    (project, application)
}

/// A release of a whole Compose file.
pub fn release(number: u32, phase: Phase, yaml: &str) -> Release {
    let (project, application) = project(yaml);
    let spec = spec_of(&project, &application, &Vec::from_iter(&application.workloads));
    Release { spec, status: Status { number, phase, ..Status::default() }, ..Release::default() }
}

/// An object as a master returns it. Its UID is `KIND/NAME`.
pub fn stored(value: &Value) -> Object {
    let (kind, name) = (text(value, "/kind"), name(value));
    Object {
        api_version: text(value, "/apiVersion").to_owned(),
        kind: kind.to_owned(),
        namespace: "app".to_owned(),
        name: name.to_owned(),
        uid: format!("{kind}/{name}"),
        revision: 1,
        value: value.clone(),
    }
}

/// What `up` stores for a Compose file.
pub fn deployed(yaml: &str) -> Vec<Object> {
    project(yaml).1.objects().map(stored).collect()
}

/// An object of the service `web`, with the `spec` and `status` of `body`.
pub fn of_web(kind: &str, name: &str, owner: Option<&str>, mut body: Value) -> Object {
    body["kind"] = json!(kind);
    body["metadata"]["name"] = json!(name);
    body["metadata"]["labels"][SERVICE_LABEL] = json!("web");
    if let Some(uid) = owner {
        body["metadata"]["ownerReferences"] = json!([{"uid": uid}]);
    }
    stored(&body)
}

pub fn uids<'a>(objects: &[&'a Object]) -> Vec<&'a str> {
    objects.iter().map(|object| object.uid.as_str()).collect()
}

/// An image with the ID `sha256:id`.
pub fn image(digests: &[&str]) -> LocalImage {
    let digests = digests.iter().map(|digest| (*digest).to_owned()).collect();
    LocalImage { id: "sha256:id".to_owned(), digests, ..LocalImage::default() }
}
