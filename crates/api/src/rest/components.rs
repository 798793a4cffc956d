//! ComponentStatuses, for `kubectl get cs`: a master's readiness checks under the names of
//! Kubernetes' components.

use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use quorate_serve::kubernetes_status::{Result, StatusError};
use serde_json::{Value, json};

use super::Rest;
use super::health::problem;
use super::request::accept::{Accept, ResponseFormat};
use super::request::path::ResourceRequest;
use super::request::query::Query;
use super::response::render::respond;

pub(super) const RESOURCE: &str = "componentstatuses";

impl Rest {
    pub(super) async fn components(&self) -> [Value; 3] {
        // The leader runs the controllers and the scheduler, and exits if they end.
        let leader = problem(self, "leader").await;
        let store = problem(self, "data").await.or(leader);
        [
            component("controller-manager", leader),
            component("etcd-0", store),
            component("scheduler", leader),
        ]
    }

    pub(super) async fn component_statuses(
        &self,
        request: &ResourceRequest,
        query: &Query,
        headers: &HeaderMap,
    ) -> Result<Response> {
        if !request.namespace.is_empty() || !request.subresource.is_empty() {
            return Err(StatusError::no_resource());
        }
        if !matches!(request.verb, "get" | "list") {
            return Err(StatusError::method_not_allowed());
        }
        let accept = Accept::best(headers, |accept| accept.form != ResponseFormat::Partial)?;
        let (labels, fields) = query.selectors()?;
        let mut items = Vec::from(self.components().await);
        items.retain(|item| {
            let name = item["metadata"]["name"].as_str();
            if request.verb == "get" {
                return name == Some(request.name.as_str());
            }
            labels.matches_labels(None)
                && fields.matches(|path| name.filter(|_| path == "metadata.name"))
        });
        let value = match (request.verb, items.as_slice()) {
            ("get", []) => {
                let text = format!("{RESOURCE} {:?} not found", request.name);
                let error = StatusError::new(StatusCode::NOT_FOUND, "NotFound", text);
                return Err(error.about(RESOURCE, &request.name));
            }
            _ if accept.form == ResponseFormat::Table => table(accept, &items),
            ("get", [item]) => item.clone(),
            _ => json!({
                "kind": "ComponentStatusList", "apiVersion": "v1", "metadata": {}, "items": items,
            }),
        };
        respond(accept, StatusCode::OK, value.to_string().into_bytes())
    }
}

fn component(name: &str, failure: Option<&str>) -> Value {
    let status = if failure.is_none() { "True" } else { "False" };
    json!({
        "kind": "ComponentStatus", "apiVersion": "v1", "metadata": {"name": name},
        "conditions": [{"type": "Healthy", "status": status, "message": failure.unwrap_or("ok")}],
    })
}

fn table(accept: Accept, items: &[Value]) -> Value {
    let columns = [("Name", "name"), ("Status", ""), ("Message", "")].map(|(name, format)| {
        json!({"name": name, "type": "string", "format": format, "description": "", "priority": 0})
    });
    let row = |item: &Value| {
        let condition = &item["conditions"][0];
        let status = if condition["status"] == "True" { "Healthy" } else { "Unhealthy" };
        json!({"cells": [item["metadata"]["name"], status, condition["message"]], "object": item})
    };
    let rows: Vec<Value> = items.iter().map(row).collect();
    json!({
        "kind": "Table", "apiVersion": accept.meta_version(), "metadata": {},
        "columnDefinitions": columns, "rows": rows,
    })
}
