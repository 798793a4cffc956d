use super::*;

#[test]
fn patch_operations_declare_field_validation() {
    // kubectl checks for this parameter before it creates or applies anything.
    for kind in quorate_objects::kinds::builtin() {
        let document = document(kind.group, kind.version).unwrap();
        let paths = document["paths"].as_object().unwrap();
        let patch = paths.values().map(|path| &path["patch"]).find(|patch| {
            patch["x-kubernetes-group-version-kind"] == gvk((kind.group, kind.version), kind)
        });
        let parameters = patch.unwrap()["parameters"].as_array().unwrap();
        assert!(parameters.iter().any(|one| one["name"] == "fieldValidation"), "{kind}");
    }
}

#[test]
fn namespaces_do_not_support_deletecollection() {
    let paths = document("", "v1").unwrap()["paths"].take();
    assert!(paths["/api/v1/namespaces"]["post"].is_object());
    assert!(paths["/api/v1/namespaces"]["delete"].is_null());
    assert!(paths["/api/v1/namespaces/{name}"]["delete"].is_object());
    assert!(paths["/api/v1/nodes"]["delete"].is_object());
}

#[test]
fn index_links_documents_with_hash() {
    let index = index();
    let url = index["paths"]["apis/apps/v1"]["serverRelativeURL"].as_str().unwrap();
    assert!(url.starts_with("/openapi/v3/apis/apps/v1?hash="), "{url}");
    assert!(document("apps", "v2").is_err());
}

#[test]
fn schemas_have_descriptions_and_valid_refs() {
    let document = document("apps", "v1").unwrap();
    let schemas = document["components"]["schemas"].as_object().unwrap();
    let deployment = &schemas["io.k8s.api.apps.v1.Deployment"];
    assert_eq!(deployment["x-kubernetes-group-version-kind"][0]["kind"], "Deployment");
    let spec = &schemas["io.k8s.api.apps.v1.DeploymentSpec"]["properties"];
    assert_eq!(spec["replicas"]["type"], "integer");
    assert!(spec["replicas"]["description"].as_str().unwrap().contains("desired pods"));
    // Every `$ref` resolves.
    let text = document.to_string();
    for part in text.split("#/components/schemas/").skip(1) {
        let name = part.split('"').next().unwrap();
        assert!(schemas.contains_key(name), "{name}");
    }
}

#[test]
fn swagger_2_defines_every_kind() {
    let document = document_v2();
    let definitions = document["definitions"].as_object().unwrap();
    for kind in quorate_objects::kinds::builtin() {
        let wanted = gvk((kind.group, kind.version), kind);
        assert!(definitions.values().any(|one| one[GVK_EXTENSION][0] == wanted), "{kind}");
    }
    let metadata = &definitions["io.k8s.api.core.v1.ConfigMap"]["properties"]["metadata"];
    assert_eq!(metadata["$ref"], "#/definitions/io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta");
    let port = &definitions["io.k8s.apimachinery.pkg.util.intstr.IntOrString"];
    assert_eq!(port["format"], "int-or-string");
    for part in document.to_string().split("\"$ref\":\"#/definitions/").skip(1) {
        let name = part.split('"').next().unwrap();
        assert!(definitions.contains_key(name), "{name}");
    }
}

#[test]
fn swagger_2_drops_unsupported_keywords() {
    let schemas = json!({"a": {"type": "object", "required": ["free", "maybe"], "properties": {
        "maybe": {"type": "string", "nullable": true},
        "free": {"type": "object", "x-kubernetes-preserve-unknown-fields": true, "properties": {}},
        "oneOf": {"type": "integer", "oneOf": [{"minimum": 1}]},
    }}});
    let expected = json!({"type": "object", "required": ["free"], "properties": {
        "maybe": {},
        "free": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
        "oneOf": {"type": "integer"},
    }});
    assert_eq!(openapi_v2::definitions(schemas.as_object().unwrap())["a"], expected);
}

#[test]
fn swagger_2_omits_schemas_that_allow_any_field() {
    let schemas = json!({"a": {
        "type": "object", "description": "Anything.", "x-kubernetes-preserve-unknown-fields": true,
    }});
    let definitions = openapi_v2::definitions(schemas.as_object().unwrap());
    assert_eq!(definitions["a"], json!({"type": "object"}));
}
