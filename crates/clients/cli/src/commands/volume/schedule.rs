//! `volume schedule`: sets the backup annotations of a PVC or a Namespace.

use clap::{ArgGroup, Args};
use quorate_client::{PatchOptions, PatchType};
use quorate_objects::kinds;
use quorate_objects::volume_backup::{KEEP, SCHEDULE, annotation_error};
use serde_json::{Map, Value, json};

use super::claim_name::parse_claim;
use crate::context::Context;
use crate::error::Result;
use crate::output::print;

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("policy").args(["cron", "keep"]).required(true).multiple(true))]
pub struct Schedule {
    /// Name of the PVC [default: all PVCs in the namespace that have no setting of their own]
    #[arg(value_name = "PVC", value_parser = parse_claim)]
    claim: Option<String>,
    /// A schedule in UTC, such as "30 2 * * *", "@daily" or "@every 6h"; or "off"
    #[arg(long, value_name = "SCHEDULE", value_parser = |text: &str| checked(SCHEDULE, text))]
    cron: Option<String>,
    /// Which backups to keep: counts for last, hourly, daily, weekly, monthly and yearly [default:
    /// last=3,daily=7,weekly=4,monthly=6]
    #[arg(long, value_name = "LIST", value_parser = |text: &str| checked(KEEP, text))]
    keep: Option<String>,
}

fn checked(annotation: &str, text: &str) -> Result<String, String> {
    annotation_error(annotation, text).map_or_else(|| Ok(text.to_owned()), Err)
}

impl Schedule {
    pub async fn run(self, context: &Context) -> Result<()> {
        let (kind, namespace, name) = match &self.claim {
            Some(claim) => (&kinds::PERSISTENT_VOLUME_CLAIM, context.namespace(), claim.as_str()),
            None => (&kinds::NAMESPACE, "", context.namespace()),
        };
        let mut annotations = Map::new();
        for (annotation, value) in [(SCHEDULE, &self.cron), (KEEP, &self.keep)] {
            annotations
                .extend(value.clone().map(|text| (annotation.to_owned(), Value::from(text))));
        }
        let patch = json!({"metadata": {"annotations": annotations}});
        let (client, options) = (context.client()?, PatchOptions::default());
        Box::pin(client.patch(kind, namespace, name, PatchType::Merge, &patch, &options)).await?;
        print::line(&format!("{}/{name} annotated; see `quorate volume list`", kind.singular))
    }
}
