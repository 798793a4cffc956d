//! The `addon` command: installs the manifests of `deploy/addons`, which are part of the binary.

use clap::builder::NonEmptyStringValueParser;
use clap::{Subcommand, ValueEnum};
use quorate_client::{Change, Client, PatchOptions, PatchType, WriteOptions};
use quorate_objects::{Kind, kinds, manifest};
use serde_json::{Value, json};

use crate::commands::release::is_older;
use crate::context::Context;
use crate::error::{CliError, Result, unless_absent};

const TRAEFIK: &str = include_str!("../../../../../../deploy/addons/traefik.yaml");
/// Where an addon's only workload names its image.
const IMAGE_POINTER: &str = "/spec/template/spec/containers/0/image";

/// The subcommands of `quorate addon`.
#[derive(Subcommand, Debug)]
pub enum Addon {
    /// Install an addon in the namespace of its name, or update it to this release's version
    ///
    /// An update keeps your settings: it changes only an older official image, and creates the
    /// objects that are missing.
    Install {
        /// The addon
        name: Name,
        /// Run this image instead of the official one, such as a copy in your registry
        #[arg(long, value_parser = NonEmptyStringValueParser::new())]
        image: Option<String>,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Name {
    /// The Traefik ingress controller, on ports 80 and 443
    Traefik,
}

impl Addon {
    pub async fn run(self, context: &Context) -> Result<()> {
        let Self::Install { name, image } = self;
        let own = name.as_str();
        if context.globals.namespace.as_deref().is_some_and(|namespace| namespace != own) {
            return Err(CliError::local(format!(
                "--namespace: the addon is installed in the namespace {own}; omit the flag"
            )));
        }
        name.install(&context.client()?, image.as_deref()).await
    }
}

impl Name {
    /// Also the name of its namespace, its workload and its container.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Traefik => "traefik",
        }
    }

    /// The arguments of `quorate` that install it.
    pub fn install_command(self) -> String {
        format!("addon install {}", self.as_str())
    }

    /// Its objects, and the image that they run.
    fn objects(self, replacement: Option<&str>) -> Result<(Vec<Value>, String)> {
        let text = match self {
            Self::Traefik => TRAEFIK,
        };
        let (mut objects, mut image) = (Vec::new(), String::new());
        for document in manifest::parse(text) {
            let mut object = document.map_err(|error| CliError::local(error.to_string()))?.value;
            if let Some(Value::String(named)) = object.pointer_mut(IMAGE_POINTER) {
                if let Some(replacement) = replacement {
                    replacement.clone_into(named);
                }
                image.clone_from(named);
            }
            objects.push(object);
        }
        Ok((objects, image))
    }

    /// Creates its missing objects and updates its image. Does not wait for its pods.
    pub async fn install(self, client: &Client, replacement: Option<&str>) -> Result<()> {
        let name = self.as_str();
        let (mut objects, mut image) = self.objects(replacement)?;
        let installed = self.installed(client).await?;
        let kind = installed.as_ref().map_or(&kinds::DAEMON_SET, |(kind, _)| *kind);
        if *kind == kinds::DEPLOYMENT {
            adapt_to_deployment(&mut objects);
        }
        for object in &objects {
            // A create alone would not do: admission and quotas can refuse before the name conflicts.
            let (_, change) = Box::pin(client.preview_apply(object)).await?;
            if matches!(change, Change::Created) {
                Box::pin(client.apply(object, &WriteOptions::default())).await?;
            }
        }
        if let Some((_, running)) = installed {
            if replacement.is_some() || is_outdated(&running, &image) {
                let containers = json!([{"name": name, "image": image}]);
                let patch = json!({"spec": {"template": {"spec": {"containers": containers}}}});
                let options = PatchOptions::default();
                Box::pin(client.patch(kind, name, name, PatchType::Strategic, &patch, &options))
                    .await?;
            } else {
                image = running;
            }
            eprintln!("Kept the settings of the existing installation. Its image is {image}.");
        }
        let kind = kind.singular;
        eprintln!(
            "Installed the addon {name}. To wait for it: quorate rollout status {kind}/{name} -n {name}\n\
             If the nodes reach no registry: quorate image push -n {name} {image}"
        );
        Ok(())
    }

    /// The kind and the image of its workload, if that exists.
    async fn installed(self, client: &Client) -> Result<Option<(&'static Kind, String)>> {
        let name = self.as_str();
        for kind in [&kinds::DAEMON_SET, &kinds::DEPLOYMENT] {
            let found = unless_absent(Box::pin(client.get(kind, name, name)).await)?;
            let Some(workload) = found else { continue };
            let containers = workload.value["spec"]["template"]["spec"]["containers"].as_array();
            let own = containers.into_iter().flatten().find(|it| it["name"] == name);
            let Some(image) = own.and_then(|it| it["image"].as_str()) else {
                return Err(CliError::local(format!(
                    "the {} {name}/{name} has no container {name}; update it yourself, or delete it",
                    kind.kind
                )));
            };
            return Ok(Some((kind, image.to_owned())));
        }
        Ok(None)
    }
}

/// Release 0.3 installed a Deployment, which does not run on every node and mounts no ConfigMap.
fn adapt_to_deployment(objects: &mut Vec<Value>) {
    objects.retain(|object| object["kind"] != "DaemonSet" && object["kind"] != "ConfigMap");
    for service in objects.iter_mut().filter(|object| object["kind"] == "Service") {
        service["spec"]["externalTrafficPolicy"] = "Cluster".into();
    }
}

/// Whether `running` is an older version of the official image, without a digest or a floating tag.
fn is_outdated(running: &str, official: &str) -> bool {
    let both = running.split_once(":v").zip(official.split_once(":v"));
    !running.contains('@')
        && running.matches('.').count() == 2
        && both.is_some_and(|(old, new)| old.0 == new.0 && is_older(old.1, new.1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_older_official_image_is_updated() {
        assert!(is_outdated("traefik:v3.6.9", "traefik:v3.7.1"));
        for kept in [
            "traefik:v3",
            "traefik:v3.10.0",
            "mirror.test/traefik:v3.6.9",
            "traefik:v3.6.9@sha256:0",
        ] {
            assert!(!is_outdated(kept, "traefik:v3.7.1"), "{kept}");
        }
    }

    #[test]
    fn a_deployment_gets_no_second_proxy_and_stays_reachable_on_every_node() {
        let (mut objects, _) = Name::Traefik.objects(None).unwrap();
        adapt_to_deployment(&mut objects);
        assert!(objects.iter().all(|it| it.pointer(IMAGE_POINTER).is_none()));
        assert!(objects.iter().any(|it| it["spec"]["externalTrafficPolicy"] == "Cluster"));
    }

    #[test]
    fn the_image_can_be_replaced() {
        assert!(Name::Traefik.objects(None).unwrap().1.starts_with("traefik:v"));
        let (objects, _) = Name::Traefik.objects(Some("mirror.test/t:1")).unwrap();
        let images: Vec<&Value> =
            objects.iter().filter_map(|object| object.pointer(IMAGE_POINTER)).collect();
        assert_eq!(images, [&Value::from("mirror.test/t:1")]);
    }
}
