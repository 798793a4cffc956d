//! End-to-end tests of `quorate compose`: the guestbook example with real PostgreSQL, Redis and
//! Python, and small projects for updates and failures.

use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use crate::cases;
use crate::suite::Case;
use crate::support::{ClusterExt as _, free_port};
use anyhow::{Context as _, Result, ensure};
use quorate_testkit::TestCluster;
use quorate_testkit::docker::docker;
use quorate_testkit::image::WEB_IMAGE;
use quorate_testkit::process::{Output, has, run, run_within};
use serde_json::Value;
use tempfile::TempDir;
use tokio::process::Command;

pub(super) fn cases() -> Vec<Case> {
    cases![
        the_guestbook_keeps_its_data_through_a_leader_kill_and_down,
        a_project_follows_its_file,
        failures_are_explained,
        logs_outlive_their_pods,
        a_failed_deploy_leaves_one_password_or_says_how_to,
        a_swarm_stack_runs_and_rolls_back,
        down_keeps_a_volume_that_another_pod_uses,
        mistakes_get_a_hint,
    ]
}

const DEPLOY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy");
/// Long enough to download the programs, if `make clients` has not.
const IMAGES_TIMEOUT: Duration = Duration::from_secs(300);

/// A project, with a directory for the test's own files.
pub(super) struct Project<'a> {
    cluster: &'a TestCluster,
    name: &'static str,
    pub dir: TempDir,
    file: String,
    env_file: String,
}

impl<'a> Project<'a> {
    pub fn new(cluster: &'a TestCluster, name: &'static str) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let file = dir.path().join("compose.yaml").display().to_string();
        let env_file = dir.path().join(".env").display().to_string();
        let project = Self { cluster, name, dir, file, env_file };
        project.write(".env", &format!("IMAGE={WEB_IMAGE}\nPORT={}\n", free_port()?))?;
        Ok(project)
    }

    pub fn write(&self, name: &str, text: &str) -> Result<()> {
        Ok(fs::write(self.dir.path().join(name), text)?)
    }

    /// The command line of a `compose` subcommand.
    pub fn arguments<'s>(&'s self, args: &[&'s str]) -> Vec<&'s str> {
        let project = ["compose", "-p", self.name, "-f", &self.file, "--env-file", &self.env_file];
        [&project[..], args].concat()
    }

    pub async fn compose(&self, args: &[&str]) -> Result<Output> {
        self.cluster.quorate(&self.arguments(args)).await
    }

    /// Runs another command in the project's namespace.
    pub async fn quorate(&self, args: &[&str]) -> Result<Output> {
        self.cluster.quorate(&[&["-n", self.name][..], args].concat()).await
    }

    /// `ps` of some services, or of all.
    pub async fn ps(&self, args: &[&str]) -> Result<Vec<Value>> {
        let lines = self.compose(&[&["ps", "--format", "json"][..], args].concat()).await?.ok()?;
        lines.lines().map(|line| Ok(serde_json::from_str(line)?)).collect()
    }

    pub async fn pod_names(&self) -> Result<String> {
        self.compose(&["ps", "-aq"]).await?.ok()
    }

    pub async fn objects(&self, kinds: &str) -> Result<String> {
        self.quorate(&["get", kinds, "-o", "name", "-l", "compose.quorate.dev/project"]).await?.ok()
    }

    /// Runs `up`, and returns the first URL that it prints.
    async fn up(&self, args: &[&str]) -> Result<String> {
        let table = self.compose(&[&["up"][..], args].concat()).await?.ok()?;
        let url = table.split_whitespace().find(|word| word.starts_with("http://"));
        Ok(url.with_context(|| format!("no URL in {table:?}"))?.to_owned())
    }

    async fn page(&self, url: &str, part: &str) -> Result<String> {
        let shown = async || {
            let page = curl(&[url]).await?;
            has(&page, &[part]).map(|()| page)
        };
        self.cluster.wait(&format!("{url} shows {part}"), shown).await
    }
}

async fn curl(args: &[&str]) -> Result<String> {
    let args = [&["-fsS", "--noproxy", "*", "--max-time", "10"][..], args].concat();
    run("curl", &args, &[], None).await?.ok()
}

async fn remove_image(name: &str) -> Result<()> {
    docker(&["rmi", "--force", name]).await.map(drop)
}

async fn the_guestbook_keeps_its_data_through_a_leader_kill_and_down(
    cluster: &TestCluster,
) -> Result<()> {
    let script = format!("{DEPLOY}/../tools/install/compose-images.sh");
    let images = run_within::<&str>(IMAGES_TIMEOUT, script, &[], &[], None).await?.ok()?;
    let file = format!("{DEPLOY}/examples/guestbook/compose.yaml");
    let book = Project { file, ..Project::new(cluster, "guestbook")? };
    let image = "quorate-test-guestbook:1";
    book.write(".env", &format!("{images}WEB_IMAGE={image}\nWEB_PORT={}\n", free_port()?))?;

    let url = book.up(&["--build"]).await?;
    let pods = book.ps(&[]).await?;
    let is_healthy = |pod: &Value| pod["Health"] == "healthy" && pod["Restarts"] == 0;
    ensure!(pods.len() == 4 && pods.iter().all(is_healthy), "{pods:#?}");
    book.page(&url, "Visit 1,").await?;
    curl(&["--data", "text=before the kill", &url]).await?;
    networks_isolate(&book).await?;
    has(
        &book.compose(&["logs", "db"]).await?.ok()?,
        &["db-", "| ", "ready to accept connections"],
    )?;

    // A second `up` changes nothing, also when it loses the leader.
    let (before, leader) = (book.pod_names().await?, cluster.leader().await?);
    let (again, killed) = tokio::join!(book.up(&[]), cluster.kill(&leader));
    killed?;
    ensure!(again? == url && book.pod_names().await? == before, "pods were replaced: {before}");
    curl(&["--data", "text=after the kill", &url]).await?;

    book.compose(&["down"]).await?.ok()?;
    let left = book.objects("all,networkpolicies,configmaps,secrets,pvc").await?;
    ensure!(left.lines().count() == 1 && left.starts_with("persistentvolumeclaim/"), "{left}");
    book.up(&[]).await?;
    has(&book.page(&url, "Visit 1,").await?, &["before the kill", "after the kill"])?;

    let down = cluster.quorate(&["compose", "-p", "guestbook", "down", "-v"]).await?;
    let at = |part| down.stderr.find(part).with_context(|| format!("no {part:?}: {down}"));
    ensure!(at("web removed")? < at("db removed")?, "{down}");
    down.ok()?;
    let no_volume = async || {
        let volumes = book.quorate(&["get", "pvc,pv", "-o", "name"]).await?.ok()?;
        ensure!(volumes.is_empty(), "{volumes}");
        Ok(())
    };
    cluster.wait("the volume is deleted", no_volume).await?;
    cluster.heal().await?;
    remove_image(image).await
}

/// The front end reaches PostgreSQL by name, alias and address. Redis, on the other network, does
/// not even by address.
async fn networks_isolate(book: &Project<'_>) -> Result<()> {
    let address = ["get", "pods", "-l", "compose.quorate.dev/service=db", "-o"];
    let address = [&address[..], &["jsonpath={.items[0].status.podIP}"]].concat();
    let address = book.quorate(&address).await?.ok()?;
    let connect = async |service: &str, hosts: &str| {
        let script = format!(
            "for host in {hosts}; do nc -w 2 $host 5432 -e true && echo open || echo closed; done"
        );
        book.quorate(&["exec", &format!("deploy/{service}"), "--", "sh", "-c", &script]).await?.ok()
    };
    let from_web = connect("web", &format!("db postgres {address}")).await?;
    ensure!(from_web == "open\nopen\nopen\n", "{from_web}");
    let from_redis = connect("redis", &address).await?;
    ensure!(from_redis == "closed\n", "{from_redis}");
    Ok(())
}

const SHOP: &str = "
name: shop
x-quick: &quick {image: '${IMAGE}', stop_grace_period: 1s}
services:
  migrate: {<<: *quick, command: [sh, -c, 'sleep 1; echo schema 1']}
  web:
    <<: *quick
    image: quorate-test-shop:1
    build: {context: ., args: [IMAGE], network: none}
    ports: ['${PORT}:8080']
    configs: [banner]
    depends_on: {migrate: {condition: service_completed_successfully}}
  agent: {<<: *quick, deploy: {mode: global}}
  old_worker: {<<: *quick}
configs:
  banner: {file: banner.txt}
";

async fn a_project_follows_its_file(cluster: &TestCluster) -> Result<()> {
    let shop = Project::new(cluster, "shop")?;
    shop.write("Dockerfile", "ARG IMAGE\nFROM $IMAGE\nCOPY index.html /www/\n")?;
    shop.write("index.html", "first build")?;
    // More than an annotation may hold.
    shop.write("banner.txt", &"x".repeat(300_000))?;
    shop.write("compose.yaml", SHOP)?;
    let first = shop.compose(&["up", "--build"]).await?;
    let at = |part| first.stderr.find(part).with_context(|| format!("no {part:?}: {first}"));
    ensure!(at("migrate completed")? < at("web created")?, "{first}");
    ensure!(at("Building quorate-test-shop:1").is_ok() && at("Pushed ").is_err(), "{first}");
    first.ok()?;
    ensure!(shop.ps(&[]).await?.len() == 4 && shop.ps(&["-a"]).await?.len() == 5);
    let banner = shop.objects("configmaps").await?;

    let log = shop.dir.path().join("followed.log");
    let mut follower = follow(cluster, &log)?;
    let logged = async |part: &str| {
        cluster.wait(part, async || has(&fs::read_to_string(&log)?, &[part])).await
    };
    logged("schema 1").await?;

    // A new image, a changed Job, a changed config, another kind, and a service less.
    shop.write("index.html", "second build")?;
    let changed = SHOP
        .replace("schema 1", "schema 2")
        .replace("file: banner.txt", "content: small")
        .replace(", deploy: {mode: global}", "")
        .replace("  old_worker: {<<: *quick}\n", "");
    shop.write("compose.yaml", &changed)?;
    let url = shop.up(&["--remove-orphans", "--no-build"]).await?;
    shop.page(&url, "first build").await?;
    let workloads = shop.objects("deployments,daemonsets,jobs").await?;
    ensure!(
        workloads == "deployment.apps/agent\ndeployment.apps/web\njob.batch/migrate\n",
        "{workloads}"
    );
    let configs = shop.objects("configmaps").await?;
    // The earlier one stays, for a rollback.
    ensure!(configs.lines().count() == 2 && configs.contains(&banner), "{configs}");
    logged("schema 2").await?;
    shop.compose(&["build", "--quiet"]).await?.ok()?;
    shop.up(&["web"]).await?;
    shop.page(&url, "second build").await?;

    let applied = shop.quorate(&["apply", "-f", &shop.file]).await?;
    ensure!(applied.stdout.lines().count() > 3, "{applied}");
    let applied = applied.ok()?;
    ensure!(applied.lines().all(|line| line.ends_with(" unchanged")), "{applied}");

    shop.quorate(&["create", "configmap", "mine"]).await?.ok()?;
    has(
        &shop.quorate(&["delete", "-f", &shop.file]).await?.ok()?,
        &["deployment.apps/web deleted"],
    )?;
    ensure!(shop.objects("all,networkpolicies,configmaps").await?.is_empty());
    shop.quorate(&["get", "configmap", "mine"]).await?.ok()?;
    let ended = async || follower.try_wait()?.context("it still runs");
    ensure!(cluster.wait("`logs -f` ends with the project", ended).await?.success());
    let followed = fs::read_to_string(&log)?;
    ensure!(followed == "schema 1\nschema 2\n", "{followed}");
    remove_image("quorate-test-shop:1").await
}

fn follow(cluster: &TestCluster, log: &Path) -> Result<tokio::process::Child> {
    let mut command = Command::new(cluster.binary());
    command.arg("--cluster").arg(cluster.dir());
    command.args(["compose", "-p", "shop", "logs", "-f", "--no-log-prefix", "migrate"]);
    Ok(command.stdin(Stdio::null()).stdout(fs::File::create(log)?).kill_on_drop(true).spawn()?)
}

const BROKEN: &str = "
x-quick: &quick {image: '${IMAGE}', stop_grace_period: 1s}
services:
  missing: {image: 'quorate-test-absent:1', pull_policy: never}
  migrate: {<<: *quick, command: [sh, -c, 'echo no such table; exit 3']}
  web: {<<: *quick, depends_on: {migrate: {condition: service_completed_successfully}}}
  huge: {<<: *quick, deploy: {resources: {reservations: {memory: 9000G}}}}
";

async fn failures_are_explained(cluster: &TestCluster) -> Result<()> {
    let broken = Project::new(cluster, "broken")?;
    broken.write("compose.yaml", BROKEN)?;
    cluster.ok(&["create", "namespace", "broken"]).await?;
    let service = "{apiVersion: v1, kind: Service, metadata: {name: web, namespace: broken}, \
                   spec: {ports: [{port: 80}]}}";
    cluster.apply(service).await?;
    broken
        .compose(&["up"])
        .await?
        .fails_with(&["service/web exists", "not part of project broken"])?;
    broken.compose(&["down"]).await?.ok()?;
    ensure!(broken.objects("all").await?.is_empty());
    broken.quorate(&["delete", "service", "web"]).await?.ok()?;

    broken.compose(&["up", "missing", "web"]).await?.fails_with(&[
        "service missing cannot get image quorate-test-absent:1",
        "service migrate exited with code 3",
        "no such table",
        "service web was not started",
    ])?;
    let waited = async || {
        let output = broken.compose(&["up", "--wait-timeout", "1", "huge"]).await?;
        output.fails_with(&["service huge is unschedulable", "memory", "timed out after 1s"])
    };
    cluster.wait("the scheduler's reason is shown", waited).await?;
    broken.compose(&["logs", "wbe"]).await?.fails_with(&["no such service: wbe"])?;
    broken.compose(&["down"]).await?.ok().map(drop)
}

const TALKER: &str = "
services:
  web: {image: '${IMAGE}', stop_grace_period: 1s, command: [sh, -c, 'echo WORD; sleep 600']}
";

async fn logs_outlive_their_pods(cluster: &TestCluster) -> Result<()> {
    let talker = Project::new(cluster, "talker")?;
    for word in ["first", "second"] {
        talker.write("compose.yaml", &TALKER.replace("WORD", word))?;
        talker.compose(&["up"]).await?.ok()?;
    }
    let archived = async || {
        let log = talker.compose(&["logs", "--archived", "web"]).await?.ok()?;
        has(&log, &["web-", " | first"])
    };
    cluster.wait("the replaced pod's log is archived", archived).await?;
    let log = talker.quorate(&["logs", "--archived", "deploy/web"]).await?.ok()?;
    ensure!(log == "first\n", "{log:?}");
    let listed = talker.quorate(&["logs", "--archived", "--list"]).await?.ok()?;
    let pod = listed.split_whitespace().find(|word| word.starts_with("web-"));
    let pod = pod.with_context(|| listed.clone())?;
    has(&talker.quorate(&["logs", "--archived", pod]).await?.ok()?, &["first"])?;
    let elsewhere = cluster.ok(&["logs", "--archived", pod]).await?;
    ensure!(elsewhere.is_empty(), "{elsewhere}");

    // Its first two containers exit, so the pod has one log in each place where logs are kept.
    let restarts = "services:\n  web: {image: '${IMAGE}', stop_grace_period: 1s, volumes: ['v:/v'], \
                    command: [sh, -c, 'echo >>/v/n; n=$$(wc -l </v/n); echo run $$n; \
                    [ $$n = 3 ] && sleep 600']}\nvolumes: {v: {}}";
    talker.write("compose.yaml", restarts)?;
    talker.compose(&["up"]).await?.ok()?;
    let all = "first\nsecond\nrun 1\nrun 2\nrun 3\n";
    let since = ["logs", "--since", "1h", "--no-log-prefix", "web"];
    let is_whole = async || {
        let log = talker.compose(&since).await?.ok()?;
        ensure!(log == all, "{log:?}");
        Ok(())
    };
    cluster.wait("each container's log is printed once, in order", is_whole).await?;
    let log = talker.compose(&["logs", "--no-log-prefix"]).await?.ok()?;
    ensure!(log == "run 3\n", "{log:?}");
    talker.compose(&["down", "-v"]).await?.ok()?;
    cluster.wait("the logs outlive the project", is_whole).await
}

const SITE: &str = "
services:
  db:
    image: ${IMAGE}
    command: [sh, -c, 'sleep 600 # VERSION']
    stop_grace_period: 0s
    environment: {KEY: WORD}
    volumes: ['data:/data']
  web: {image: '${IMAGE}', command: [PROGRAM, '600'], stop_grace_period: 0s, depends_on: [db]}
volumes: {data: {}}
";

async fn a_failed_deploy_leaves_one_password_or_says_how_to(cluster: &TestCluster) -> Result<()> {
    let site = Project::new(cluster, "site")?;
    let up = async |version: &str, word: &str, program: &str| {
        let file = SITE.replace("VERSION", version).replace("WORD", word);
        site.write("compose.yaml", &file.replace("PROGRAM", program))?;
        site.compose(&["up"]).await
    };
    let has_old_password = async || {
        let key = site.compose(&["exec", "-T", "db", "sh", "-c", "echo $KEY"]).await?.ok()?;
        has(&key, &["old"])
    };
    up("1", "old", "sleep").await?.ok()?;
    up("1", "new", "absent").await?.fails_with(&["db rolled back", "to what ran before it"])?;
    cluster.wait("db has the old password", has_old_password).await?;

    let mixed = up("2", "new", "absent").await?;
    let advice = "To take db back too, run `quorate compose -p site -n site rollback 1`";
    mixed.fails_with(&["\ndb keeps its new version", advice])?;
    let is_reported = async || {
        let status = cluster.quorate(&["status"]).await?;
        has(&status.stdout, &["with the new version of db", "-p site -n site rollback 1"])
    };
    cluster.wait("status names the command", is_reported).await?;
    site.compose(&["rollback", "1"]).await?.ok()?;
    cluster.wait("db has the old password again", has_old_password).await?;
    site.compose(&["down", "-v"]).await?.ok().map(drop)
}

const STACK: &str = r#"
services:
  web:
    image: ${IMAGE}
    command: [sh, -c, 'COMMAND']
    stop_grace_period: 0s
    user: "70"
    hostname: web{{.Task.Slot}}
    environment: {PEERS: "tasks.{{.Service.Name}}", NODE: "on {{.Node.Hostname}}"}
    secrets: [{source: key, uid: "70", gid: "71", mode: 0400}]
    devices: ["/dev/zero:/dev/extra:r"]
    deploy: {replicas: 2, update_config: {failure_action: rollback, monitor: 2s}}
secrets:
  key: {file: key.txt}
"#;

async fn a_swarm_stack_runs_and_rolls_back(cluster: &TestCluster) -> Result<()> {
    let stack = Project::new(cluster, "stack")?;
    stack.write("key.txt", "first key")?;
    stack.write("compose.yaml", &STACK.replace("COMMAND", "sleep 3600"))?;
    stack.compose(&["up"]).await?.ok()?;
    let script = "hostname; echo $NODE; ls -ln /run/secrets/key /dev/extra | tr -s ' '; \
                  cat /run/secrets/key; nslookup $PEERS.stack.svc.cluster.local";
    let works = async || {
        let list = ["get", "pods", "-o", "json"];
        let pods = stack.quorate(&list).await?.json()?;
        let pods = pods["items"].as_array().context("no items")?;
        let field = |pod: &Value, path: &str| -> Result<String> {
            Ok(pod.pointer(path).and_then(Value::as_str).context("missing field")?.to_owned())
        };
        ensure!(pods.len() == 2, "{} pods", pods.len());
        let mut all = String::new();
        for pod in pods {
            let name = field(pod, "/metadata/name")?;
            let seen = stack.quorate(&["exec", &name, "--", "sh", "-c", script]).await?.ok()?;
            let node = format!("on {}", field(pod, "/spec/nodeName")?);
            has(&seen, &[&node, "-r-------- 1 70 71", "crw", "first key"])?;
            has(&seen, &[&field(&pods[0], "/status/podIP")?, &field(&pods[1], "/status/podIP")?])?;
            all.push_str(&seen);
        }
        has(&all, &["web1\n", "web2\n"])
    };
    cluster.wait("both replicas have their settings", works).await?;

    stack.write("key.txt", "second key")?;
    stack.write("compose.yaml", &STACK.replace("COMMAND", "exit 3"))?;
    let expected = ["Rolled back from revision 2 to 1", "exited with code 3"];
    stack.compose(&["up"]).await?.fails_with(&expected)?;
    cluster.wait("the previous revision runs again", works).await?;
    stack.compose(&["down"]).await?.ok().map(drop)
}

async fn down_keeps_a_volume_that_another_pod_uses(cluster: &TestCluster) -> Result<()> {
    let store = Project::new(cluster, "store")?;
    let file = "services: {app: {image: '${IMAGE}', volumes: ['a:/a', 'b:/b'], deploy: {replicas: 0}}}\n\
                volumes: {a: {}, b: {}}";
    store.write("compose.yaml", file)?;
    store.compose(&["up", "-d"]).await?.ok()?;
    let pod = "{apiVersion: v1, kind: Pod, metadata: {name: backup, namespace: store}, spec: {\
               nodeSelector: {absent: label}, containers: [{name: main, image: unused}], \
               volumes: [{name: a, persistentVolumeClaim: {claimName: store-a}}]}}";
    cluster.apply(pod).await?;
    let down = store.compose(&["down", "-v"]).await?;
    has(&down.stderr, &["Kept volume store-a: pod backup uses it", "volume store-b deleted"])?;
    down.ok()?;
    let claim = store.quorate(&["get", "pvc", "store-a", "-o", "json"]).await?.json()?;
    ensure!(claim["metadata"]["deletionTimestamp"].is_null(), "{claim}");
    Ok(())
}

const WIDGET: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: widgets, kind: Widget}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
---
{apiVersion: example.com/v1, kind: Widget, metadata: {name: one}}
";

async fn mistakes_get_a_hint(cluster: &TestCluster) -> Result<()> {
    let idle = Project::new(cluster, "idle")?;
    idle.write("compose.yaml", "name: idle\nservices: {app: {image: a, deploy: {replicas: 0}}}")?;
    idle.write("compose.override.yaml", "services: {app: {image: b}}")?;
    let applied = cluster.quorate(&["apply", "-f", &idle.file]).await?;
    has(&applied.stderr, &["compose.override.yaml is not applied"])?;
    applied.ok()?;
    let typo = cluster.quorate(&["compose", "down", "-p", "idel"]).await?;
    has(&typo.stderr, &["The cluster runs these projects: ", "idle"])?;
    let elsewhere = cluster.quorate(&["compose", "ps", "-p", "idle", "-n", "default"]).await?;
    has(&elsewhere.stderr, &["add `-n idle`"])?;
    idle.compose(&["down"]).await?.ok()?;

    idle.write("widget.yaml", WIDGET)?;
    let absent = idle.dir.path().join("widget.yaml").display().to_string();
    cluster.quorate(&["delete", "-f", &absent]).await?.fails_with(&["its CRD does not exist"])?;
    Ok(())
}
