//! Restarts the Traefik addon in a CA rotation. It reads its `ca.crt` only at startup, and would keep
//! stale routes once the old CA is retired.

use quorate_client::{Client, PatchOptions, PatchType};
use quorate_controllers::operations::Run;
use quorate_objects::kinds;
use quorate_objects::service_account::ROOT_CA;
use quorate_pki::{fingerprint, split_bundle};
use serde_json::json;

/// Its namespace, and its DaemonSet. Release 0.3 installed a Deployment.
const ADDON: &str = "traefik";
/// On the pod template: the newest CA that the pods trust. So a repeated step restarts nothing.
const ANNOTATION: &str = "checksum/ca";

/// A failure is only a warning, because the rotation may be the response to a stolen key.
pub(super) async fn restart(run: &Run, client: &Client, next: &str) {
    if let Err(why) = Box::pin(annotate(run, client, next)).await {
        run.note(format!(
            "Warning: failed to restart the Traefik addon: {why}; run `quorate rollout restart \
             deployment/{ADDON} -n {ADDON}`"
        ));
    }
}

async fn annotate(run: &Run, client: &Client, next: &str) -> Result<(), String> {
    for kind in [&kinds::DAEMON_SET, &kinds::DEPLOYMENT] {
        let workload = match client.get(kind, ADDON, ADDON).await {
            Err(error) if error.is_not_found() => continue,
            found => found.map_err(|error| error.message)?.value,
        };
        if workload["spec"]["template"]["metadata"]["annotations"][ANNOTATION] == next {
            continue;
        }
        let map = client.get(&kinds::CONFIG_MAP, ADDON, ROOT_CA).await;
        let map = map.map_err(|error| error.message)?.value;
        let bundle = split_bundle(map["data"]["ca.crt"].as_str().unwrap_or_default());
        if bundle.iter().all(|ca| fingerprint(ca).as_deref() != Some(next)) {
            return Err(format!("its ConfigMap {ROOT_CA} does not have the new CA yet"));
        }
        let patch =
            json!({"spec": {"template": {"metadata": {"annotations": {ANNOTATION: next}}}}});
        let options = PatchOptions::default();
        let patched = client.patch(kind, ADDON, ADDON, PatchType::Merge, &patch, &options).await;
        patched.map_err(|error| error.message)?;
        run.report("the Traefik addon restarts, to trust the new CA");
    }
    Ok(())
}
