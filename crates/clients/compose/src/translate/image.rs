//! The image of a service: its name, when it is pulled, and how it is built.

use std::path::Path;

use serde_json::json;

use super::service::Builder;
use super::{Build, IMAGE_ID_ANNOTATION, IMAGE_NAME_ANNOTATION, ImagePin, names};
use crate::model::{self, ExtraHost, FileMount, FileSource, PullPolicy};

impl Builder<'_, '_> {
    pub fn image(
        &mut self,
        image: Option<&str>,
        build: Option<&model::Build>,
        policy: Option<PullPolicy>,
    ) -> Option<Build> {
        let generated =
            || format!("{}-{}", names::dns_label(&self.context.project.name), self.name);
        let name = image.map_or_else(generated, str::to_owned);
        // Always stated: Kubernetes would pull `latest` at every start, and fail for a local image.
        let pull = match policy {
            Some(PullPolicy::Always) if image.is_none() => {
                let message = "the image is built locally and has no name to pull it by";
                self.warn(self.at("pull_policy"), message, "set image, or remove pull_policy");
                "IfNotPresent"
            }
            Some(PullPolicy::Always) => "Always",
            Some(PullPolicy::Never) => "Never",
            Some(PullPolicy::Build) if build.is_none() => {
                let message = "the service has no build section, so its image is pulled";
                self.warn(self.at("pull_policy"), message, "add build, or remove pull_policy");
                "IfNotPresent"
            }
            Some(PullPolicy::Missing | PullPolicy::Build) | None => "IfNotPresent",
        };
        let options = self.context.options;
        let (reference, pull) = match options.pins.get(&self.service.name) {
            // A digest cannot move, so a restart need not depend on the registry.
            Some(ImagePin::Digest(reference)) => (reference, "IfNotPresent"),
            Some(ImagePin::Id(id)) => {
                self.metadata["annotations"][IMAGE_NAME_ANNOTATION] = json!(name);
                (id, "Never")
            }
            Some(ImagePin::Recorded(id)) => {
                self.metadata["annotations"][IMAGE_ID_ANNOTATION] = json!(id);
                (&name, pull)
            }
            None => (&name, pull),
        };
        self.container["image"] = json!(reference);
        self.container["imagePullPolicy"] = json!(pull);
        let build = build?;
        Some(Build {
            arguments: self.build_arguments(&name, build),
            image: name,
            stdin: build.dockerfile_inline.clone(),
            directory: self.context.project.directory.clone(),
            always: policy == Some(PullPolicy::Build),
        })
    }

    fn build_arguments(&mut self, image: &str, build: &model::Build) -> Vec<String> {
        #[rustfmt::skip]
        let model::Build {
            context, dockerfile, dockerfile_inline, args, target, labels, tags, cache_from, network,
            extra_hosts, shm_size, no_cache, pull, platforms, additional_contexts, ssh, secrets,
        } = build;
        let file = match dockerfile {
            _ if dockerfile_inline.is_some() => Some("-".to_owned()),
            // Docker would resolve it against the working directory, unless the context is remote.
            Some(file) if Path::new(context).is_absolute() => {
                Some(Path::new(context).join(file).display().to_string())
            }
            other => other.clone(),
        };
        let platform = match platforms.as_slice() {
            [] => self.service.platform.clone(),
            all => Some(all.join(",")),
        };
        let pair = |(key, value): (&String, &String)| format!("{key}={value}");
        let host = |ExtraHost { name, address, location: _ }: &ExtraHost| match address {
            Some(address) => format!("{name}:{address}"),
            None => format!("{name}:host-gateway"),
        };
        let flags: [(&str, Vec<String>); 14] = [
            ("tag", vec![image.to_owned()]),
            ("tag", tags.clone()),
            ("file", Vec::from_iter(file)),
            ("target", Vec::from_iter(target.clone())),
            ("platform", Vec::from_iter(platform)),
            ("network", Vec::from_iter(network.clone())),
            ("shm-size", shm_size.iter().map(u64::to_string).collect()),
            ("build-arg", args.iter().map(pair).collect()),
            ("label", labels.iter().map(pair).collect()),
            ("build-context", additional_contexts.iter().map(pair).collect()),
            ("cache-from", cache_from.clone()),
            ("add-host", extra_hosts.iter().map(host).collect()),
            ("ssh", ssh.clone()),
            ("secret", secrets.iter().filter_map(|secret| self.build_secret(secret)).collect()),
        ];
        let mut arguments = vec!["build".to_owned()];
        for (flag, values) in flags {
            arguments.extend(values.iter().map(|value| format!("--{flag}={value}")));
        }
        arguments.extend(no_cache.then(|| "--no-cache".to_owned()));
        arguments.extend(pull.then(|| "--pull".to_owned()));
        arguments.extend(["--".to_owned(), context.clone()]);
        arguments
    }

    /// The value of `--secret`, which is a CSV record.
    fn build_secret(&mut self, secret: &FileMount) -> Option<String> {
        let FileMount { source, target, uid, gid, mode, location } = secret;
        if uid.is_some() || gid.is_some() || mode.is_some() {
            let message = "uid, gid and mode have no effect on a build secret";
            self.warn(location, message, "set them in the Dockerfile's RUN --mount");
        }
        let FileSource::File(path) = &self.context.project.secrets.get(source)?.source else {
            let remedy = format!("give the secret {source} a file");
            self.refuse(location, "a build secret must come from a file", remedy);
            return None;
        };
        let quoted = |field: String| format!("\"{}\"", field.replace('"', "\"\""));
        Some([format!("id={target}"), format!("src={}", path.display())].map(quoted).join(","))
    }
}

#[cfg(test)]
#[path = "image_test.rs"]
mod tests;
