//! Files that travel in ConfigMaps and Secrets: configs, secrets and copied bind mounts.
//!
//! Each object is immutable and named after its content. A change therefore replaces the pods, and
//! the old ones keep their files until they are gone.

use std::collections::BTreeMap;
use std::io;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_objects::compose::SERVICE_LABEL;
use quorate_objects::pod_extensions::VOLUME_OWNERS;
use serde_json::{Value, json};

use super::context::push;
use super::service::{Builder, VolumeMount};
use super::{SALT_ANNOTATION, names};
use crate::model::{FileMount, FileObject, FileSource};

/// The most content of one object. The API's limit is 1 MiB, including the keys.
pub(super) const MAX_BYTES: u64 = 950_000;
/// The specification's default for configs and secrets.
const DEFAULT_MODE: u32 = 0o444;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ObjectKind {
    ConfigMap,
    Secret,
}

impl ObjectKind {
    fn name(self) -> &'static str {
        match self {
            Self::ConfigMap => "ConfigMap",
            Self::Secret => "Secret",
        }
    }
}

pub(super) struct File {
    /// Its path in the volume.
    pub path: String,
    pub bytes: Vec<u8>,
    pub mode: u32,
}

/// What goes into one object.
pub(super) struct Content<'h> {
    pub kind: ObjectKind,
    /// Part of the object's name.
    pub hint: &'h str,
    pub files: Vec<File>,
    /// The user's labels and annotations.
    pub metadata: Value,
}

/// The bytes as text, unless base64 is shorter in JSON and the difference may matter.
fn as_text(bytes: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(bytes).ok()?;
    let escaping = |c: char| match c {
        '"' | '\\' | '\n' | '\r' | '\t' => 1,
        c if c.is_control() => 5,
        _ => 0,
    };
    (text.chars().map(escaping).sum::<usize>() <= text.len() / 3 + 16).then_some(text)
}

impl Builder<'_, '_> {
    pub fn configs_and_secrets(&mut self, configs: &[FileMount], secrets: &[FileMount]) {
        let project = self.context.project;
        for config in configs {
            self.file_mount(ObjectKind::ConfigMap, config, &project.configs);
        }
        for secret in secrets {
            self.file_mount(ObjectKind::Secret, secret, &project.secrets);
        }
    }

    fn file_mount(
        &mut self,
        kind: ObjectKind,
        mount: &FileMount,
        all: &BTreeMap<String, FileObject>,
    ) {
        let FileMount { source: key, target, uid, gid, mode, location } = mount;
        let Some(FileObject { name, source, labels, origin }) = all.get(key) else { return };
        // The specification says to ignore the write bits.
        let mode = mode.unwrap_or(DEFAULT_MODE) & 0o555;
        let name = name.as_ref().unwrap_or(key);
        let path = names::data_key(name);
        let read = match source {
            FileSource::External => None,
            FileSource::Content(text) if text.len() as u64 > MAX_BYTES => {
                Some(Err(io::ErrorKind::FileTooLarge.into()))
            }
            FileSource::Content(text) => Some(Ok(text.clone().into_bytes())),
            FileSource::File(file) => Some(self.context.files.read(file, MAX_BYTES)),
        };
        let volume = match read {
            None => {
                let object = names::object(name);
                self.context.require(kind.name(), &object, Some(&path));
                let items = json!([{"key": path, "path": path, "mode": mode}]);
                self.object_volume(kind, &object, items)
            }
            Some(Ok(bytes)) => {
                let mut metadata = json!({});
                self.context.add_labels(&mut metadata, labels, origin, "labels");
                let files = vec![File { path: path.clone(), bytes, mode }];
                self.file_volume(Content { kind, hint: name, files, metadata })
            }
            Some(Err(error)) => {
                let (message, remedy) = unreadable(source, &error);
                return self.refuse(origin.at("file"), message, remedy);
            }
        };
        self.owner(&volume, uid.unwrap_or(0), gid.unwrap_or(0));
        let sub_path = Some(path.as_str());
        let mount =
            VolumeMount { volume: &volume, target, read_only: true, sub_path, propagation: None };
        self.mount(mount, location);
    }

    /// Has the agent give a volume's files to a user and a group.
    fn owner(&mut self, volume: &str, uid: u32, gid: u32) {
        if (uid, gid) == (0, 0) {
            return;
        }
        let list = &mut self.metadata["annotations"][VOLUME_OWNERS];
        let earlier = list.as_str().map(|earlier| format!("{earlier},")).unwrap_or_default();
        *list = json!(format!("{earlier}{volume}={uid}:{gid}"));
    }

    /// Adds an object with the files and a volume of it. Returns the volume's name.
    pub fn file_volume(&mut self, content: Content<'_>) -> String {
        let Content { kind, hint, files, metadata } = content;
        let (mut data, mut items) = (json!({}), Value::Null);
        for (index, File { path, bytes, mode }) in files.iter().enumerate() {
            // Keys cannot have slashes, so the volume's items give the files their paths.
            let base = names::data_key(path.rsplit('/').next().unwrap_or_default());
            let key = match files.len() {
                1 => base,
                _ => format!("{index}-{}", names::label_value(&base)),
            };
            match (kind, as_text(bytes)) {
                (ObjectKind::ConfigMap, Some(text)) => data["data"][&key] = json!(text),
                (ObjectKind::ConfigMap, None) => {
                    data["binaryData"][&key] = json!(STANDARD.encode(bytes))
                }
                (ObjectKind::Secret, _) => data["data"][&key] = json!(STANDARD.encode(bytes)),
            }
            push(&mut items, json!({"key": key, "path": path, "mode": mode}));
        }
        let name = self.content_object(kind, hint, data, &metadata);
        self.object_volume(kind, &name, items)
    }

    pub fn salt(&self) -> Option<&str> {
        self.context.options.salts.get(&self.service.name).map(String::as_str)
    }

    /// Adds an object with the fields of `data`, and returns its name.
    pub fn content_object(
        &mut self,
        kind: ObjectKind,
        hint: &str,
        mut data: Value,
        metadata: &Value,
    ) -> String {
        let salt = self.salt().filter(|_| kind == ObjectKind::Secret);
        let prefix = salt.unwrap_or_default();
        let hash = names::hash(&format!("{prefix}{} {metadata} {data}", self.selector()));
        let name = format!("{}-{hash}", names::dns_label(&format!("{}-{hint}", self.name)));
        let mut object = self.context.unchecked_object(kind.name(), &name);
        object["metadata"]["labels"][SERVICE_LABEL] = json!(self.name);
        for section in ["labels", "annotations"] {
            for (key, value) in metadata[section].as_object().into_iter().flatten() {
                object["metadata"][section][key] = value.clone();
            }
        }
        if let Some(salt) = salt {
            object["metadata"]["annotations"][SALT_ANNOTATION] = json!(salt);
        }
        object["immutable"] = json!(true);
        for (field, value) in data.as_object_mut().into_iter().flatten() {
            object[field] = value.take();
        }
        if !self.supporting.contains(&object) {
            self.supporting.push(object);
        }
        name
    }

    fn object_volume(&mut self, kind: ObjectKind, name: &str, items: Value) -> String {
        let (source, field) = match kind {
            ObjectKind::ConfigMap => ("configMap", "name"),
            ObjectKind::Secret => ("secret", "secretName"),
        };
        self.add_volume(source, json!({field: name, "items": items}))
    }
}

/// The message and the remedy for a config or secret whose content is not available.
fn unreadable(source: &FileSource, error: &io::Error) -> (String, &'static str) {
    let what = match source {
        FileSource::File(path) => path.display().to_string(),
        FileSource::Content(_) | FileSource::External => "the content".to_owned(),
    };
    match error.kind() {
        io::ErrorKind::FileTooLarge => (
            format!("{what} is larger than {} kB", MAX_BYTES / 1000),
            "put it in the image or in a volume",
        ),
        _ => (format!("cannot read {what}: {error}"), "name a readable file"),
    }
}

#[cfg(test)]
#[path = "file_objects_test.rs"]
mod tests;
