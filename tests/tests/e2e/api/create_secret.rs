//! `quorate create secret`, compared with kubectl's.

use std::fs;

use anyhow::{Result, ensure};
use quorate_test_programs::Kubectl;
use quorate_testkit::TestCluster;
use quorate_testkit::process::{has, run};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::cases;
use crate::suite::Case;
use crate::support::ClusterExt as _;

pub(super) fn cases() -> Vec<Case> {
    cases![
        secrets_equal_those_of_kubectl,
        secrets_that_kubectl_refuses_are_refused,
        a_secret_is_created_and_changed,
    ]
}

const MAKE_FILES: &str = r#"cd "$0"
mkdir -p keys/nested
printf 'line\n' >keys/text; printf '\377\000' >keys/binary; : >keys/empty; ln -s text keys/link
printf '\357\273\277A=1\r\n  # note\n\n  B= "x" # y \nPATH\nUNSET_VARIABLE\na.b-c=x=y' >a.env
echo C=3 >b.env; echo 'export C=3' >shell.env; echo '{"auths": {}}' >config.json
pair() { n=$1; shift; openssl req -x509 -nodes -subj /CN=shop -keyout $n.key -out $n.crt -newkey "$@"; }
pair rsa rsa:2048; pair short rsa:1024; pair ed ed25519
for curve in 256 521; do
    pair p$curve ec -pkeyopt ec_paramgen_curve:P-$curve; pair other$curve ec -pkeyopt ec_paramgen_curve:P-$curve
done
openssl ec -in p256.key -out sec1.key
openssl pkey -in rsa.key -aes128 -passout pass:secret -out locked.key
tr '\n' '\r' <rsa.crt >cr.crt
cat rsa.key rsa.crt p256.crt >all.pem"#;

async fn files() -> Result<TempDir> {
    let dir = tempfile::tempdir()?;
    let path = dir.path().display().to_string();
    run("sh", &["-ec", MAKE_FILES, &path], &[], None).await?.ok()?;
    Ok(dir)
}

/// The arguments of a dry run, in which `@` stands for the directory.
fn dry_run(arguments: &str, dir: &TempDir) -> Vec<String> {
    let line = format!("create secret {arguments} --dry-run=client -o json");
    line.split(' ').map(|word| word.replace('@', &format!("{}/", dir.path().display()))).collect()
}

async fn secrets_equal_those_of_kubectl(cluster: &TestCluster) -> Result<()> {
    let (kubectl, dir) = (Kubectl::newest(cluster).await?, files().await?);
    for arguments in [
        "generic s",
        "generic s --append-hash",
        "generic s --from-literal a=b,c=d --from-literal=e= --type example.com/x -n shop",
        "generic s --from-file @keys --from-literal a=é --append-hash",
        "generic s --from-file @keys/link,other=@keys/binary",
        "generic s --from-env-file @a.env --from-env-file @b.env",
        "tls s --cert @rsa.crt --key @rsa.key --append-hash",
        "tls s --cert @short.crt --key @short.key",
        "tls s --cert @ed.crt --key @ed.key",
        "tls s --cert @p256.crt --key @sec1.key",
        "tls s --cert @p521.crt --key @p521.key",
        "tls s --cert @all.pem --key @all.pem",
        "docker-registry s --docker-username u --docker-password -<&>\"é --append-hash",
        "docker-registry s --docker-username u --docker-password p --docker-server r:1 --docker-email e",
        "docker-registry s --from-file @config.json",
        "docker-registry s --from-file .dockerconfigjson=@config.json",
    ] {
        let words = dry_run(arguments, &dir);
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let ours: Value = cluster.quorate(&words).await?.json()?;
        let mut theirs: Value = kubectl.run(&words).await?.json()?;
        // Before 1.34, kubectl prints a null creationTimestamp.
        if let Some(metadata) = theirs["metadata"].as_object_mut() {
            metadata.retain(|_, value| !value.is_null());
        }
        ensure!(ours == theirs, "{arguments}: {ours} is not {theirs}");
    }
    Ok(())
}

async fn secrets_that_kubectl_refuses_are_refused(cluster: &TestCluster) -> Result<()> {
    let (kubectl, dir) = (Kubectl::newest(cluster).await?, files().await?);
    fs::write(dir.path().join("latin1.env"), b"A=\xe9\n")?;
    for (arguments, message) in [
        ("generic s --from-literal a", "key=value"),
        ("generic s --from-literal a/b=c", "not a valid key name"),
        ("generic s --from-literal text=a --from-file @keys", "already exists"),
        ("generic s --from-file a=@keys", "directory"),
        ("generic s --from-file @missing", "cannot read"),
        ("generic s --from-env-file @shell.env", "line 1"),
        ("generic s --from-env-file @latin1.env", "save the file"),
        ("generic s --from-env-file @b.env --from-literal a=b", "cannot be used with"),
        ("tls s --cert @rsa.crt", "--key"),
        ("tls s --cert @rsa.key --key @rsa.crt", "failed to find a certificate"),
        ("tls s --cert @cr.crt --key @rsa.key", "carriage return"),
        ("tls s --cert @rsa.crt --key @locked.key", "passphrase"),
        ("tls s --cert @p256.crt --key @other256.key", "does not match"),
        ("tls s --cert @p521.crt --key @other521.key", "does not match"),
        ("tls s --cert @all.pem --key @p256.key", "does not match"),
        ("docker-registry s --docker-username u", "--docker-password"),
        ("docker-registry s --docker-username u --docker-password=", "--docker-password"),
    ] {
        let words = dry_run(arguments, &dir);
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        cluster.quorate(&words).await?.fails_with(&[message])?;
        kubectl.run(&words).await?.fails_with(&[])?;
    }
    Ok(())
}

async fn a_secret_is_created_and_changed(cluster: &TestCluster) -> Result<()> {
    let create = async |flags: &[&str]| {
        let command = ["create", "secret", "generic", "login"];
        cluster.quorate(&[command.as_slice(), flags].concat()).await
    };
    let first = ["--from-literal=password=old", "--from-literal=hint=x", "--save-config"];
    has(&create(&first).await?.ok()?, &["secret/login created"])?;
    create(&first).await?.fails_with(&["already exists"])?;

    let changed = ["--from-literal=password=new", "--dry-run=client", "-o", "yaml"];
    let manifest = create(&changed).await?.ok()?;
    let pipe = async |arguments: &[&str]| cluster.quorate_with(arguments, Some(&manifest)).await;
    has(&pipe(&["apply", "-f", "-"]).await?.ok()?, &["secret/login configured"])?;
    let stored = cluster.json(&["get", "secret", "login"]).await?;
    ensure!(
        stored["data"] == json!({"password": "bmV3"}) && stored["type"] == "Opaque",
        "{stored}"
    );
    let described = cluster.ok(&["describe", "secret", "login"]).await?;
    ensure!(described.contains("3 bytes") && !described.contains("bmV3"), "{described}");

    // The manifest names no namespace.
    has(
        &pipe(&["create", "-n", "kube-public", "-f", "-"]).await?.ok()?,
        &["secret/login created"],
    )?;
    cluster.ok(&["delete", "secret", "login", "-n", "kube-public"]).await?;
    cluster.ok(&["delete", "secret", "login"]).await.map(drop)
}
