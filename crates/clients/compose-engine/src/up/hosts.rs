//! The early check that no other project serves a host name.

use quorate_cli::error::{CliError, Result};
use quorate_client::WriteOptions;
use serde_json::Value;

use crate::deployed::Deployed;

/// Fails if the masters would refuse an Ingress among `objects`. A dry run asks them, because the user
/// may not see other namespaces. Other errors, such as a missing namespace, are left to the real write,
/// which is checked again.
pub async fn check(deployed: &Deployed, objects: &[&Value]) -> Result<()> {
    let options = WriteOptions { dry_run: true, ..WriteOptions::default() };
    for ingress in objects.iter().filter(|object| object["kind"] == "Ingress") {
        let result = Box::pin(deployed.client.apply(ingress, &options)).await;
        if let Err(error) = result
            && error.is_invalid()
        {
            return Err(CliError::local(error.message));
        }
    }
    Ok(())
}
