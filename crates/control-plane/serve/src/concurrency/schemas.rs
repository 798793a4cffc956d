//! Request classifier: finds the first FlowSchema, built-in or stored, that matches a request.

use std::sync::Arc;

use axum::http::{HeaderMap, HeaderValue};
use k8s_openapi::api::flowcontrol::v1::{
    FlowSchema, GroupSubject, NonResourcePolicyRule, PolicyRulesWithSubjects,
    PriorityLevelConfiguration, ResourcePolicyRule, Subject,
};
use parking_lot::RwLock;
use quorate_objects::flow_control::{CATCH_ALL, EXEMPT};
use quorate_objects::{Typed, kinds};
use quorate_registry::{Object, Registry};

use super::levels;
use super::levels::Level;
use super::tenant;
use crate::auth::{Attributes, MASTERS, NODES, User};

const SCHEMA_HEADER: &str = "x-kubernetes-pf-flowschema-uid";
const LEVEL_HEADER: &str = "x-kubernetes-pf-prioritylevel-uid";

const ADD_ONS: &str = "system:serviceaccounts:kube-system";
/// Built-in FlowSchemas: name, precedence, group, resources (empty matches all requests) and
/// priority level.
const BUILT_IN: [(&str, i32, &str, &[&str], &str); 8] = [
    (EXEMPT, 1, MASTERS, &[], EXEMPT),
    ("system-leader-election", 100, ADD_ONS, &["leases"], "leader-election"),
    ("system-node-high", 400, NODES, &["nodes", "nodes/status", "leases"], "node-high"),
    ("system-nodes", 500, NODES, &[], "system"),
    ("kube-system-service-accounts", 900, ADD_ONS, &[], "workload-high"),
    ("service-accounts", 9000, "system:serviceaccounts", &[], "workload-low"),
    ("global-default", 9900, "system:authenticated", &[], "global-default"),
    (CATCH_ALL, 10_000, "*", &[], CATCH_ALL),
];

/// How a schema's requests are divided into flows.
#[derive(Clone, Copy, Debug)]
enum Distinguisher {
    User,
    Namespace,
    /// Used by the built-in schemas; see [`tenant`].
    Tenant,
}

/// A FlowSchema with its priority level.
#[derive(Debug)]
pub struct Schema {
    pub(super) name: String,
    pub(super) level: Level,
    /// A built-in schema uses its name as its UID.
    uid: String,
    precedence: i32,
    distinguisher: Option<Distinguisher>,
    rules: Vec<PolicyRulesWithSubjects>,
}

impl Schema {
    /// The request's flow distinguisher; `None` if the schema has a single flow.
    pub(super) fn distinguisher<'a>(
        &self,
        user: &'a User,
        target: &'a Attributes,
    ) -> Option<&'a str> {
        self.distinguisher.map(|method| match method {
            Distinguisher::User => user.name.as_str(),
            Distinguisher::Namespace => target.namespace.as_str(),
            Distinguisher::Tenant => tenant(user),
        })
    }

    /// Sets the response headers that identify the schema and its priority level. As in Kubernetes
    /// they carry UIDs, because the caller may not be allowed to see the names.
    pub fn write_headers(&self, headers: &mut HeaderMap) {
        for (name, uid) in [(SCHEMA_HEADER, &self.uid), (LEVEL_HEADER, &self.level.uid)] {
            if let Ok(uid) = HeaderValue::from_str(uid) {
                headers.insert(name, uid);
            }
        }
    }

    fn matches(&self, user: &User, target: &Attributes) -> bool {
        self.rules.iter().any(|rule| {
            rule.subjects.iter().any(|subject| matches_subject(subject, user))
                && if target.path.is_empty() {
                    rule.resource_rules.iter().flatten().any(|it| matches_resource(it, target))
                } else {
                    rule.non_resource_rules.iter().flatten().any(|it| matches_url(it, target))
                }
        })
    }
}

fn matches_subject(subject: &Subject, user: &User) -> bool {
    subject.user.as_ref().is_some_and(|it| it.name == "*" || it.name == user.name)
        || subject.group.as_ref().is_some_and(|it| it.name == "*" || user.is_in(&it.name))
        || subject.service_account.as_ref().zip(user.service_account()).is_some_and(
            |(it, (namespace, name))| it.namespace == namespace && ["*", name].contains(&&*it.name),
        )
}

fn contains(list: &[String], value: &str) -> bool {
    list.iter().any(|item| item == "*" || item == value)
}

fn matches_resource(rule: &ResourcePolicyRule, target: &Attributes) -> bool {
    let is_in_scope = match target.namespace.as_str() {
        "" => rule.cluster_scope == Some(true),
        namespace => contains(rule.namespaces.as_deref().unwrap_or_default(), namespace),
    };
    is_in_scope
        && contains(&rule.verbs, &target.verb)
        && contains(&rule.api_groups, &target.group)
        && contains(&rule.resources, &target.full_resource())
}

fn matches_url(rule: &NonResourcePolicyRule, target: &Attributes) -> bool {
    // As in Kubernetes, `/healthz` also matches `/healthz/ping`.
    let matches = |url: &String| {
        let prefix = url.trim_end_matches('*').trim_end_matches('/');
        let rest = target.path.strip_prefix(prefix);
        *url == target.path || rest.is_some_and(|rest| rest.starts_with('/'))
    };
    contains(&rule.verbs, &target.verb) && rule.non_resource_urls.iter().any(matches)
}

/// The rule of a built-in schema.
fn group_rule(group: &str, resources: &[&str]) -> PolicyRulesWithSubjects {
    let all = || vec!["*".to_owned()];
    let listed = resources.iter().map(|resource| (*resource).to_owned());
    let group = Some(GroupSubject { name: group.to_owned() });
    PolicyRulesWithSubjects {
        subjects: vec![Subject { kind: "Group".to_owned(), group, ..Subject::default() }],
        resource_rules: Some(vec![ResourcePolicyRule {
            verbs: all(),
            api_groups: all(),
            resources: if resources.is_empty() { all() } else { listed.collect() },
            namespaces: Some(all()),
            cluster_scope: Some(true),
        }]),
        non_resource_rules: resources
            .is_empty()
            .then(|| vec![NonResourcePolicyRule { verbs: all(), non_resource_urls: all() }]),
    }
}

/// All schemas whose priority level exists, in matching order. A stored schema overrides the
/// built-in schema of the same name.
fn resolve(
    stored: &[Arc<FlowSchema>],
    levels: &[Arc<PriorityLevelConfiguration>],
) -> Vec<Arc<Schema>> {
    let levels = levels::resolve(levels);
    let stored = stored.iter().filter_map(|schema| {
        let method = schema.spec.distinguisher_method.as_ref();
        Some(Schema {
            name: schema.metadata.name.clone()?,
            level: levels.get(schema.spec.priority_level_configuration.name.as_str())?.clone(),
            uid: schema.metadata.uid.clone().unwrap_or_default(),
            precedence: schema.spec.matching_precedence?,
            distinguisher: method.map(|method| match method.type_.as_str() {
                "ByNamespace" => Distinguisher::Namespace,
                _ => Distinguisher::User,
            }),
            rules: schema.spec.rules.clone().unwrap_or_default(),
        })
    });
    let mut all: Vec<Schema> = stored.collect();
    for (name, precedence, group, resources, level) in BUILT_IN {
        if all.iter().all(|schema| schema.name != name)
            && let Some(level) = levels.get(level)
        {
            all.push(Schema {
                name: name.to_owned(),
                level: level.clone(),
                uid: name.to_owned(),
                precedence,
                distinguisher: Some(Distinguisher::Tenant),
                rules: vec![group_rule(group, resources)],
            });
        }
    }
    all.sort_by(|a, b| (a.precedence, &a.name).cmp(&(b.precedence, &b.name)));
    all.into_iter().map(Arc::new).collect()
}

/// Classifies requests using the FlowSchemas and priority levels in the watch cache.
pub struct Classifier {
    registry: Registry,
    resolved: RwLock<Resolved>,
}

struct Resolved {
    /// The number of stored objects and their newest revision; any change alters one of the two.
    version: (usize, Option<u64>),
    schemas: Vec<Arc<Schema>>,
}

impl Classifier {
    pub fn new(registry: Registry) -> Self {
        let resolved = Resolved { version: (0, None), schemas: resolve(&[], &[]) };
        Self { registry, resolved: RwLock::new(resolved) }
    }

    /// The first schema that matches a request. The built-in `catch-all` matches every request.
    pub fn classify(&self, user: &User, target: &Attributes) -> Option<Arc<Schema>> {
        let cache = self.registry.cache();
        let schemas = cache.list(&kinds::FLOW_SCHEMA, None);
        let levels = cache.list(&kinds::PRIORITY_LEVEL_CONFIGURATION, None);
        let newest = schemas.iter().chain(&levels).map(|object| object.revision).max();
        let version = (schemas.len() + levels.len(), newest);
        if self.resolved.read().version != version {
            let schemas = resolve(&typed(&schemas), &typed(&levels));
            *self.resolved.write() = Resolved { version, schemas };
        }
        self.resolved.read().schemas.iter().find(|schema| schema.matches(user, target)).cloned()
    }
}

fn typed<T: Typed>(objects: &[Arc<Object>]) -> Vec<Arc<T>> {
    objects.iter().filter_map(|object| object.typed().ok()).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn user(name: &str, groups: &[&str]) -> User {
        let groups = groups.iter().map(|group| (*group).to_owned()).collect();
        User { name: name.into(), groups, ..User::default() }
    }

    fn get(namespace: &str, resource: &str) -> Attributes {
        let (namespace, resource) = (namespace.into(), resource.into());
        Attributes { verb: "get".into(), namespace, resource, ..Attributes::default() }
    }

    fn level_of(schemas: &[Arc<Schema>], user: &User, target: &Attributes) -> String {
        schemas.iter().find(|schema| schema.matches(user, target)).unwrap().level.name.to_string()
    }

    #[test]
    fn built_in_schemas_assign_levels_by_group() {
        let schemas = resolve(&[], &[]);
        let (pods, call) = (get("a", "pods"), Attributes::path("post", "/etcdserverpb.KV/Put"));
        for (group, target, level) in [
            (MASTERS, &pods, EXEMPT),
            (NODES, &call, "system"),
            (NODES, &get("", "nodes"), "node-high"),
            (ADD_ONS, &get("a", "leases"), "leader-election"),
            (ADD_ONS, &pods, "workload-high"),
            ("system:serviceaccounts", &pods, "workload-low"),
            ("system:authenticated", &call, "global-default"),
            ("other", &pods, CATCH_ALL),
        ] {
            assert_eq!(level_of(&schemas, &user("u", &[group]), target), level, "{group}");
        }
    }

    #[test]
    fn service_accounts_share_flow_per_namespace() {
        let flow = |account: &str| {
            tenant(&user(&format!("system:serviceaccount:{account}"), &[])).to_owned()
        };
        assert_eq!(flow("a:one"), flow("a:two"));
        assert_ne!(flow("a:one"), flow("b:one"));
        assert_ne!(flow("kube-system:one"), flow("kube-system:two"));
    }

    #[test]
    fn stored_schemas_match_by_precedence_skipping_dangling() {
        let schema = |name: &str, precedence: i32, level: &str| -> Value {
            json!({"metadata": {"name": name}, "spec": {
                "matchingPrecedence": precedence, "priorityLevelConfiguration": {"name": level},
                "rules": [{
                    "subjects": [
                        {"kind": "ServiceAccount", "serviceAccount": {"namespace": "a", "name": "*"}},
                    ],
                    "resourceRules": [
                        {"verbs": ["get"], "apiGroups": [""], "resources": ["pods"], "namespaces": ["*"]},
                    ],
                    "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["/metrics/*"]}],
                }],
            }})
        };
        let stored = [schema("a", 30, EXEMPT), schema("b", 20, "system"), schema("c", 10, "none")];
        let schemas = resolve(&stored.map(|it| Arc::new(serde_json::from_value(it).unwrap())), &[]);
        let account = user("system:serviceaccount:a:robot", &[]);
        for (target, level) in [
            (get("b", "pods"), "system"),
            (get("", "pods"), CATCH_ALL),
            (Attributes { subresource: "log".into(), ..get("b", "pods") }, CATCH_ALL),
            (Attributes::path("get", "/metrics/cluster"), "system"),
            (Attributes::path("get", "/metricsx"), CATCH_ALL),
        ] {
            assert_eq!(level_of(&schemas, &account, &target), level, "{target:?}");
        }
        let other = user("system:serviceaccount:b:robot", &[]);
        assert_eq!(level_of(&schemas, &other, &get("b", "pods")), CATCH_ALL);
    }
}
