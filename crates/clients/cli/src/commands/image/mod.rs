//! The `image` command: pushes images of the local Docker to the cluster, and lists and removes
//! them.

mod archive;
mod docker;
mod list;
mod platforms;
mod upload;
pub mod variants;

use std::process::ExitCode;

use clap::Subcommand;

pub use self::docker::repositories;
pub use self::list::find;
pub use self::upload::{Push, push};
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::output::print;

/// The subcommands of `quorate image`.
#[derive(Subcommand, Debug)]
pub enum Image {
    /// Send images from this machine's Docker to the namespace, and print their pinned names
    ///
    /// Only layers that the cluster lacks are sent. Containers that start afterwards get the new
    /// image; running ones are not restarted.
    Push {
        /// Names of local images; the default tag is `latest`
        #[arg(required = true)]
        image: Vec<String>,
        /// A local image for another architecture, which nodes of that architecture run instead
        #[arg(long, value_name = "IMAGE")]
        variant: Option<String>,
    },
    /// List pushed images and the nodes that store them
    #[command(alias = "list")]
    Ls(list::List),
    /// Remove pushed images
    ///
    /// A tag is removed with its earlier images; REPOSITORY@DIGEST removes one image. Nodes free
    /// the disk space about an hour later.
    #[command(alias = "remove")]
    Rm {
        /// Tags, or REPOSITORY@DIGEST
        #[arg(required = true)]
        image: Vec<String>,
        /// Remove images that pods or workloads use; their containers then cannot start
        #[arg(long, short)]
        force: bool,
    },
}

impl Image {
    pub async fn run(self, context: &Context) -> Result<ExitCode> {
        let (client, namespace) = (context.client()?, context.namespace());
        let mut code = ExitCode::SUCCESS;
        match self {
            Self::Push { image, variant } => {
                match (image.as_slice(), variant) {
                    (_, None) => {}
                    ([name], Some(variant)) => Box::pin(variants::add(name, &variant)).await?,
                    _ => return Err(CliError::local("--variant needs exactly one IMAGE")),
                }
                for name in &image {
                    match Box::pin(push(&client, namespace, name)).await? {
                        Push::Done { reference } => print::line(&reference)?,
                        Push::Unsupported(why) => return Err(CliError::local(why)),
                    }
                }
            }
            Self::Ls(list) => list.run(&client, namespace).await?,
            Self::Rm { image, force } => {
                for name in &image {
                    match client.remove_image(namespace, name, force).await {
                        Ok(()) => print::line(&format!("image \"{name}\" removed"))?,
                        Err(error) => {
                            eprintln!("{}", CliError::from(error));
                            code = ExitCode::FAILURE;
                        }
                    }
                }
            }
        }
        Ok(code)
    }
}
