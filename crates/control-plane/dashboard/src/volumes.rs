//! `GET /ui/volumes`: the age and the problems of volume backups, and the PVCs that have none, as in
//! `quorate status`.

use axum::http::StatusCode;
use quorate_objects::volume_protection::Summary;
use quorate_registry::Registry;
use serde_json::{Value, json};

pub(crate) async fn summary(registry: Registry) -> Result<Value, StatusCode> {
    if !registry.cache().synced() {
        return Err(StatusCode::SERVICE_UNAVAILABLE);
    }
    let summarize = move || Summary::of(&registry.cache().volume_protection());
    let summary = quorate_host::spawn_blocking(summarize).await;
    let summary = summary.map_err(|_| StatusCode::INTERNAL_SERVER_ERROR)?;
    let mut value = json!(summary);
    value["warnings"] = json!(summary.warnings());
    Ok(value)
}
