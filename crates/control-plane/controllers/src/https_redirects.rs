//! HTTPS redirect controller: tells the Traefik addon which hosts have TLS. Traefik's own redirect
//! applies to a whole port, and would break the hosts that have none.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::networking::v1::Ingress;
use quorate_objects::acme::{CHALLENGE_PATH, annotation};
use quorate_objects::ingress::CLASS_ANNOTATION;
use quorate_objects::kinds;
use quorate_registry::{EventKind, EventType, ObjectEvent};
use serde_json::json;

use crate::framework::{Context, Controller, ControllerError, Key, Requeue};

/// The addon's namespace and IngressClass.
const ADDON: &str = "traefik";
/// The ConfigMap whose files Traefik watches.
const CONFIG_MAP: &str = "traefik-middlewares";
/// Its key that turns the redirect on, and the name of the router and the middleware.
const SWITCH: &str = "redirect-http";
const FILE: &str = "redirects.yaml";
/// With the longest names, they still fit into the ConfigMap.
const MAX_HOSTS: usize = 3000;
/// Above the routers of Ingresses, and below those of ACME solvers.
const PRIORITY: u32 = 999_999;

/// The only key is the ConfigMap.
pub(crate) struct HttpsRedirects {
    pub context: Arc<Context>,
}

impl HttpsRedirects {
    /// The hosts of the Ingress's rules for which it names a Secret that exists.
    fn hosts<'a>(&self, ingress: &'a Ingress) -> Vec<&'a str> {
        let Some(spec) = &ingress.spec else { return Vec::new() };
        let class = spec.ingress_class_name.as_deref();
        if class.or(annotation(&ingress.metadata, CLASS_ANNOTATION)).is_some_and(|it| it != ADDON) {
            return Vec::new();
        }
        let namespace = ingress.metadata.namespace.as_deref().unwrap_or_default();
        let mut secured: BTreeSet<&str> = BTreeSet::new();
        for tls in spec.tls.iter().flatten() {
            let name = tls.secret_name.as_deref().unwrap_or_default();
            if self.context.registry().cache().get(&kinds::SECRET, namespace, name).is_some() {
                secured.extend(tls.hosts.iter().flatten().map(String::as_str));
            }
        }
        let is_secured = |host: &&str| {
            let wildcard = host.split_once('.').map(|(_, parent)| format!("*.{parent}"));
            secured.contains(*host) || wildcard.is_some_and(|name| secured.contains(name.as_str()))
        };
        let hosts = spec.rules.iter().flatten().filter_map(|rule| rule.host.as_deref());
        hosts.filter(is_secured).collect()
    }

    /// Traefik's dynamic configuration, or `None` if no host has TLS.
    fn file(&self, map: &ConfigMap) -> Option<String> {
        let mut ingresses = self.context.list::<Ingress>(None);
        ingresses.sort_by_key(|it| it.metadata.creation_timestamp.as_ref().map(|time| time.0));
        let mut matchers = BTreeSet::new();
        for host in ingresses.iter().flat_map(|ingress| self.hosts(ingress)) {
            if matchers.len() == MAX_HOSTS {
                let text = format!("only the oldest {MAX_HOSTS} hosts are redirected to HTTPS");
                self.context.event(map, EventType::Warning, "TooManyHosts", &text);
                break;
            }
            // Validation admits only DNS names, so nothing needs quoting.
            matchers.insert(format!("Host(`{host}`)"));
        }
        if matchers.is_empty() {
            return None;
        }
        let hosts = Vec::from_iter(matchers).join(" || ");
        let router = json!({
            "entryPoints": ["web"],
            "rule": format!("({hosts}) && !PathPrefix(`{CHALLENGE_PATH}`)"),
            "priority": PRIORITY,
            "middlewares": [SWITCH],
            "service": "noop@internal",
        });
        let middleware = json!({"redirectScheme": {"scheme": "https", "permanent": true}});
        let http = json!({"routers": {SWITCH: router}, "middlewares": {SWITCH: middleware}});
        Some(json!({"http": http}).to_string())
    }
}

#[async_trait]
impl Controller for HttpsRedirects {
    fn name(&self) -> &'static str {
        "https-redirects"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        let Some(object) = &event.object else { return Vec::new() };
        let is_relevant = *object.kind == kinds::INGRESS
            || (*object.kind == kinds::SECRET && event.kind != EventKind::Modified)
            || (*object.kind == kinds::CONFIG_MAP && object.namespace() == ADDON);
        if is_relevant { self.all_keys() } else { Vec::new() }
    }

    fn all_keys(&self) -> Vec<Key> {
        vec![Key::new(&kinds::CONFIG_MAP, ADDON, CONFIG_MAP)]
    }

    fn workers(&self) -> Option<usize> {
        Some(1)
    }

    async fn reconcile(&self, _: &Key) -> Result<Requeue, ControllerError> {
        let Some(old) = self.context.try_get::<ConfigMap>(ADDON, CONFIG_MAP)? else {
            return Ok(Requeue::Done);
        };
        let mut map = ConfigMap::clone(&old);
        let Some(data) = &mut map.data else { return Ok(Requeue::Done) };
        let file = match data.get(SWITCH).map(String::as_str) {
            Some("true") => self.file(&old),
            None | Some("false") => None,
            Some(_) => {
                let text = format!("data[{SWITCH}]: must be \"true\" or \"false\"");
                self.context.event(&*old, EventType::Warning, "InvalidSetting", &text);
                return Ok(Requeue::Done);
            }
        };
        match file {
            Some(file) => data.insert(FILE.to_owned(), file),
            None => data.remove(FILE),
        };
        if map != *old {
            self.context.update(&map).await?;
        }
        Ok(Requeue::Done)
    }
}

#[cfg(test)]
#[path = "https_redirects_test.rs"]
mod tests;
