use super::*;
use crate::MemoryFiles;
use crate::translate::testing::*;
use crate::translate::{Application, TranslateOptions};

fn salted(text: &str, salt: &str) -> Application {
    let salts = BTreeMap::from([("web".to_owned(), salt.to_owned())]);
    let files = MemoryFiles::default().with("/app/web.env", "PASSWORD='hunter2$(A)'");
    try_with(text, files, &TranslateOptions { salts, ..TranslateOptions::default() }).unwrap()
}

#[test]
fn only_the_secret_has_the_values_and_the_salt() {
    let app = salted(&web_file("env_file: web.env, environment: {'a:b': hunter2}"), "pepper");
    let secret = app.of_kind("Secret")[0];
    for (index, value) in ["hunter2$(A)", "hunter2"].into_iter().enumerate() {
        let source = &app.container("web")["env"][index]["valueFrom"]["secretKeyRef"];
        assert_eq!(source["name"], secret["metadata"]["name"]);
        assert_eq!(secret["data"][source["key"].as_str().unwrap()], STANDARD.encode(value));
    }
    for text in app.objects().filter(|one| *one != secret).map(Value::to_string) {
        assert!(!text.contains("hunter2") && !text.contains("pepper"), "{text}");
    }
}

#[test]
fn the_name_of_a_secret_depends_on_the_salt() {
    for keys in ["env_file: web.env", "secrets: [key]"] {
        let file = web_file(keys) + "secrets: {key: {file: web.env}}";
        assert_eq!(salted(&file, "a").template("web"), salted(&file, "a").template("web"));
        assert_ne!(salted(&file, "a").template("web"), salted(&file, "b").template("web"));
    }
}

#[test]
fn hooks_stay_in_the_pod() {
    for hook in HOOKS {
        let app = salted(&web_file(&format!("environment: [{hook}=sync]")), "a");
        assert_eq!(app.container("web")["env"], json!([{"name": hook, "value": "sync"}]));
    }
}

#[test]
fn the_text_around_a_placeholder_is_secret() {
    let app = salted(&web_file("environment: {URL: 'hunter2@{{.Node.Hostname}}'}"), "a");
    let variables = &app.container("web")["env"];
    assert_eq!(variables[1]["name"], "QUORATE_TEXT_0");
    assert_eq!(variables[2]["value"], "$(QUORATE_TEXT_0)$(QUORATE_NODE_NAME)");
    assert_eq!(app.of_kind("Secret")[0]["data"]["QUORATE_TEXT_0"], STANDARD.encode("hunter2@"));
}
