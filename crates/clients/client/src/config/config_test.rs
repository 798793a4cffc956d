use std::fs;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_pki::{CertificateAuthority, Profile, Tls};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::*;

const SERVER: &str = "https://192.0.2.1:7001";
const SECRET: &str = "s3cr3t";

/// A directory with certificates and a service account.
struct Files {
    dir: TempDir,
    tls: Tls,
}

impl Files {
    fn new() -> Self {
        let this = Self { dir: tempfile::tempdir().unwrap(), tls: issue() };
        this.save(&this.tls);
        this.write("token", "from-file\n");
        this.write("namespace", "pod");
        this
    }

    fn save(&self, tls: &Tls) {
        for (name, text) in [("ca.crt", &tls.ca), ("u.crt", &tls.cert), ("u.key", &tls.key)] {
            self.write(name, text);
        }
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.dir.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        path
    }

    fn load(&self, text: &str) -> Result<Config, ConfigError> {
        Config::from_kubeconfig_files(&[self.write("config", text)], None)
    }

    /// Loads [`kubeconfig`].
    fn with(&self, cluster: Value, user: Value) -> Result<Config, ConfigError> {
        self.load(&kubeconfig(cluster, user))
    }

    fn infer(&self, variables: &[(&str, &str)]) -> Result<Config, ConfigError> {
        let env = |name: &str| {
            variables.iter().find(|(own, _)| *own == name).map(|(_, value)| OsString::from(*value))
        };
        Config::infer_from(&env, self.dir.path())
    }
}

fn issue() -> Tls {
    CertificateAuthority::new().unwrap().issue(&Profile::admin()).unwrap()
}

/// A valid kubeconfig with these fields added to its cluster and its user. Null unsets a field.
fn kubeconfig(mut cluster: Value, mut user: Value) -> String {
    for (name, value) in [("server", SERVER), ("certificate-authority", "ca.crt")] {
        cluster.as_object_mut().unwrap().entry(name).or_insert(value.into());
    }
    user.as_object_mut().unwrap().entry("token").or_insert(SECRET.into());
    let config = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "x",
        "clusters": [{"name": "c", "cluster": cluster}],
        "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
        "users": [{"name": "u", "user": user}, {"name": "unused", "user": {"exec": {}}}],
    });
    quorate_yaml::to_string(&config).unwrap()
}

fn bearer(config: &Config) -> String {
    config.settings.token.as_ref().unwrap().reload().to_str().unwrap().to_owned()
}

fn certificates(config: &Config) -> Arc<Tls> {
    let live = config.tls.as_ref().unwrap();
    let _ = live.reload();
    live.current()
}

#[track_caller]
fn assert_refused(result: Result<Config, ConfigError>, expected: &str) {
    let error = result.unwrap_err();
    assert!(error.to_string().contains(expected), "no {expected:?} in: {error}");
    assert!(!format!("{error} {error:?}").contains(SECRET), "{error:?}");
}

#[test]
fn reads_inline_certificates() {
    let files = Files::new();
    let [ca, cert, key] =
        [&files.tls.ca, &files.tls.cert, &files.tls.key].map(|pem| STANDARD.encode(pem));
    let wrapped = format!("{}\n{}\n", &ca[..76], &ca[76..]);
    let cluster = json!({"certificate-authority": null, "certificate-authority-data": wrapped});
    let user = json!({"client-certificate-data": cert, "client-key-data": key});
    let config = files.with(cluster, user).unwrap();
    assert_eq!(*certificates(&config), files.tls);
    assert_eq!(config.servers(), [SERVER]);
    assert_eq!(config.default_namespace(), "default");
    assert!(!format!("{config:?}").contains(SECRET));
}

#[test]
fn follows_certificate_files_while_they_match() {
    let files = Files::new();
    let user = json!({"client-certificate": "u.crt", "client-key": "./u.key"});
    let (config, renewed) = (files.with(json!({}), user).unwrap(), issue());
    files.write("u.crt", &renewed.cert);
    assert_eq!(*certificates(&config), files.tls);
    files.save(&renewed);
    assert_eq!(*certificates(&config), renewed);
}

#[test]
fn a_token_file_takes_precedence_once_it_is_readable() {
    let files = Files::new();
    let config = files.with(json!({}), json!({"tokenFile": "later"})).unwrap();
    assert_eq!(bearer(&config), format!("Bearer {SECRET}"));
    files.write("later", "new\n");
    assert_eq!(bearer(&config), "Bearer new");
}

#[test]
fn the_first_file_wins_and_paths_are_relative_to_their_own() {
    let files = Files::new();
    files.write("team/token", "of-the-team");
    let first = "contexts: [{name: shop, context: {cluster: c, user: u, namespace: shop}}]\n\
                 users: [{name: u, user: {tokenFile: token}}]\n\
                 current-context: shop\n";
    let paths = [
        files.dir.path().join("missing"),
        files.write("empty", "current-context: ''\nclusters: null\n"),
        files.write("team/config", first),
        files.write("config", &kubeconfig(json!({}), json!({"as": "shadowed"}))),
    ];
    let config = Config::from_kubeconfig_files(&paths, None).unwrap();
    assert_eq!(config.default_namespace(), "shop");
    assert_eq!(bearer(&config), "Bearer of-the-team");
    assert_eq!(certificates(&config).ca, files.tls.ca);
    assert!(config.settings.impersonation.is_empty());
    let other = Config::from_kubeconfig_files(&paths, Some("x")).unwrap();
    assert_eq!(other.default_namespace(), "default");
    assert_refused(Config::from_kubeconfig_files(&paths, Some("y")), r#"are ["shop", "x"]"#);
}

#[test]
fn the_extension_replaces_only_its_own_proxy() {
    let files = Files::new();
    let load = |server: &str, master: &str| {
        let extension = json!({"proxy": "https://127.0.0.1:7100", "masters": [master]});
        let extensions = json!([
            {"name": "other", "extension": 1},
            {"name": GrpcServers::EXTENSION, "extension": extension},
        ]);
        files.with(json!({"server": server, "extensions": extensions}), json!({}))
    };
    assert_eq!(load("https://127.0.0.1:7100/", SERVER).unwrap().servers(), [SERVER]);
    assert_eq!(load("https://[::1]", SERVER).unwrap().servers(), ["https://[::1]"]);
    assert_refused(load("https://127.0.0.1:7100", "http://192.0.2.1"), "the server's scheme");
}

#[test]
fn impersonation_becomes_headers() {
    let user = json!({"as": "jo", "as-uid": 7, "as-groups": ["a", "b"],
        "as-user-extra": {"x/y": ["z"]}});
    let config = Files::new().with(json!({}), user).unwrap();
    let headers = config.settings.impersonation.iter();
    let mut headers: Vec<_> = headers.map(|(name, value)| format!("{name} {value:?}")).collect();
    headers.sort();
    let expected =
        [r#"extra-x%2fy "z""#, r#"group "a""#, r#"group "b""#, r#"uid "7""#, r#"user "jo""#];
    assert_eq!(headers, expected.map(|header| format!("impersonate-{header}")));
}

#[test]
fn refuses_cluster_settings_without_quoting_them() {
    let files = Files::new();
    let cases = [
        (json!({"proxy-url": "socks5://u:s3cr3t@p"}), "proxy-url: not supported"),
        (json!({"insecure-skip-tls-verify": true}), "insecure-skip-tls-verify: not supported"),
        (json!({"insecure-skip-tls-verify": "no"}), "expected true or false"),
        (json!({"server": "https://u:s3cr3t@h"}), "a user name in the URL"),
        (json!({"server": "https://h/s3cr3t"}), "a path in the URL"),
        (json!({"server": "h:7001"}), "expected https://HOST"),
        (json!({"server": "https://h:70001"}), "expected https://HOST"),
        (json!({"server": "http://h"}), "token: needs an https:// server"),
        (json!({"server": null}), "`server` is missing"),
        (json!({"tls-server-name": "h:1"}), "without a port"),
        (json!({"tls-server-name": "a..b"}), "expected a DNS name"),
        (json!({"certificate-authority": null}), "the system's CAs are not used"),
        (json!({"certificate-authority": "u.key"}), "expected the cluster's CA"),
        (json!({"certificate-authority-data": "AAAA"}), "remove one"),
        (json!({"ca": "ca.crt"}), "unknown field; expected one of server"),
    ];
    for (cluster, expected) in cases {
        assert_refused(files.with(cluster, json!({})), expected);
    }
    let harmless = json!({"insecure-skip-tls-verify": false, "disable-compression": true});
    files.with(harmless, json!({})).unwrap();
}

#[test]
fn refuses_user_settings_without_quoting_them() {
    let files = Files::new();
    files.write("other.key", &issue().key);
    let key = |field: &str, value: &str| json!({"client-certificate": "u.crt", field: value});
    let cases = [
        (json!({"exec": {"command": SECRET}}), "exec: credential plugins are not supported"),
        (json!({"auth-provider": {"name": "oidc"}}), "auth-provider: credential plugins"),
        (json!({"password": SECRET}), "masters accept no passwords"),
        (json!({"token": "Bearer s3cr3t"}), "not a valid bearer token"),
        (json!({"token": [SECRET]}), "token: expected a string"),
        (json!({"token": null}), "no user with a client certificate or a token"),
        (json!({"token": null, "tokenFile": SECRET}), "failed to read the file"),
        (json!({"token:s3cr3t": null}), "unknown field"),
        (json!({"as-groups": ["a"]}), "set `as`"),
        (json!({"as": "a\nb"}), "control characters"),
        (json!({"client-certificate": "u.crt"}), "client-key or client-key-data is missing"),
        (key("client-key", SECRET), "client-key (relative to this file): failed to read"),
        (key("client-key", "other.key"), "the client certificate's private key"),
        (key("client-key-data", "s3cr3t!"), "expected PEM text in base64"),
    ];
    for (user, expected) in cases {
        assert_refused(files.with(json!({}), user), expected);
    }
}

#[test]
fn refuses_malformed_files_without_quoting_them() {
    let files = Files::new();
    let cases = [
        ("s3cr3t", "config:1: kubeconfig: expected a map"),
        ("users: *s3cr3t", "config:1:8: not valid YAML"),
        ("s3cr3t: 1\ns3cr3t: 2", "a key is repeated"),
        ("kind: Config\n---\nkind: Config", "config:3: a kubeconfig has one YAML document"),
        ("kind: Secret", "not a kubeconfig"),
        ("users: [{name: u}, {name: u}]", "is repeated"),
        ("users: [{name: u}]", "current-context is not set"),
        ("current-context: x\ncontexts:\n- name: x\n  namespace: n", "config:4: contexts: unknown"),
    ];
    for (text, expected) in cases {
        assert_refused(files.load(text), expected);
    }
    assert_refused(files.load(&"#".repeat((8 << 20) + 1)), "larger than 8 MiB");
}

#[test]
fn infers_kubeconfig_then_home_then_the_pod() {
    let files = Files::new();
    let root = files.dir.path().to_str().unwrap();
    let ca = files.dir.path().join("ca.crt");
    let write = |name: &str, server: &str| {
        let cluster = json!({"server": server, "certificate-authority": ca});
        files.write(name, &kubeconfig(cluster, json!({})))
    };
    write(".kube/config", "https://home");
    let list = format!(":{root}/missing:{}", write("listed", "https://listed").display());
    let (host, port) = (("KUBERNETES_SERVICE_HOST", "fd00::1"), ("KUBERNETES_SERVICE_PORT", "443"));
    let all = [("KUBECONFIG", list.as_str()), ("HOME", root), host, port];
    assert_eq!(files.infer(&all).unwrap().servers(), ["https://listed"]);
    assert_eq!(files.infer(&all[1..]).unwrap().servers(), ["https://home"]);
    assert_eq!(files.infer(&all[2..]).unwrap().servers(), ["https://[fd00::1]:443"]);
    assert_refused(files.infer(&all[3..]), "not running in a pod");
    assert_refused(files.infer(&[("KUBECONFIG", "users:\n- token: s3cr3t")]), "not shown");

    files.write("listed", "");
    assert_eq!(files.infer(&all).unwrap().default_namespace(), "pod");
    files.write("listed", "current-context: gone");
    assert_refused(files.infer(&all), "no context is named");
}

#[test]
fn a_service_account_follows_its_token_and_ca() {
    let files = Files::new();
    let load = |server| Config::from_service_account(server, files.dir.path());
    let (config, rotated) = (load(SERVER).unwrap(), issue());
    assert_eq!(bearer(&config), "Bearer from-file");
    files.write("token", "rotated");
    files.write("ca.crt", &rotated.ca);
    assert_eq!(bearer(&config), "Bearer rotated");
    assert_eq!(certificates(&config).ca, rotated.ca);
    assert_refused(load("http://192.0.2.1"), "expected https://");
    fs::remove_file(files.dir.path().join("token")).unwrap();
    assert_refused(load(SERVER), "automountServiceAccountToken");
}
