//! The `addon` command: applies the manifests of `deploy/addons`, which are part of the binary.

use std::process::ExitCode;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand, ValueEnum};
use quorate_client::{Client, WriteOptions};
use quorate_objects::manifest;
use serde_json::Value;

use crate::context::Context;
use crate::error::{CliError, Result};

const TRAEFIK: &str = include_str!("../../../../../deploy/addons/traefik.yaml");
/// Where an addon's only Deployment names its image.
const IMAGE_POINTER: &str = "/spec/template/spec/containers/0/image";

/// Arguments of `quorate addon`.
#[derive(Args, Debug)]
pub struct Addon {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Install an addon in the namespace of its name, or update it to this release's version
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
    pub async fn run(self, context: &Context) -> Result<ExitCode> {
        let Action::Install { name, image } = self.action;
        let own = name.as_str();
        if context.globals.namespace.as_deref().is_some_and(|namespace| namespace != own) {
            return Err(CliError::local(format!(
                "--namespace: the addon is installed in the namespace {own}; omit the flag"
            )));
        }
        name.install(&context.client()?, image.as_deref()).await?;
        Ok(ExitCode::SUCCESS)
    }
}

impl Name {
    /// Also the name of its namespace and its Deployment.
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

    /// Applies its objects, and does not wait for its pods.
    pub async fn install(self, client: &Client, image: Option<&str>) -> Result<()> {
        let (objects, image) = self.objects(image)?;
        for object in &objects {
            Box::pin(client.apply(object, &WriteOptions::default())).await?;
        }
        let name = self.as_str();
        eprintln!(
            "Installed the addon {name}. To wait for it: quorate rollout status deployment/{name} -n {name}\n\
             If the nodes reach no registry: quorate image push -n {name} {image}"
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_image_can_be_replaced() {
        assert!(Name::Traefik.objects(None).unwrap().1.starts_with("traefik:v"));
        let (objects, _) = Name::Traefik.objects(Some("mirror.test/t:1")).unwrap();
        let images: Vec<&Value> =
            objects.iter().filter_map(|object| object.pointer(IMAGE_POINTER)).collect();
        assert_eq!(images, [&Value::from("mirror.test/t:1")]);
    }
}
