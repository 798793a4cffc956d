//! The guestbook on test machines: two Compose projects, and what their databases and disks hold.

use std::ffi::OsStr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use futures::future::try_join_all;
use quorate_testkit::machines::Lab;
use quorate_testkit::process;

use crate::evidence::DataDirectory;
use crate::plan::MACHINES;

/// Timeout for building the images, which downloads packages the first time.
const IMAGES_TIMEOUT: Duration = Duration::from_secs(900);
/// The image of the guestbook's front end, by its default name.
const WEB_IMAGE: &str = "guestbook-web:1";

/// One copy of the guestbook. Its directory is `/root/NAME` on the first machine.
#[derive(Clone, Copy, Debug)]
pub(super) struct Project {
    /// Also its namespace.
    pub(super) name: &'static str,
    /// The published port of nginx.
    pub(super) port: u16,
    files: &'static str,
}

const BIND: Project =
    Project { name: "bind", port: 8081, files: "-f compose.yaml -f nginx.yaml -f bind.yaml" };
const VOLUME: Project =
    Project { name: "volume", port: 8082, files: "-f compose.yaml -f nginx.yaml" };
pub(super) const PROJECTS: [Project; 2] = [BIND, VOLUME];

/// Shares the images and the projects' files with the machines. It may download packages, so it must
/// not run in the lab's network.
pub(super) async fn share(lab: &Lab, repository: &Path) -> Result<()> {
    let script = repository.join("tools/install/compose-images.sh");
    let variables =
        process::run_within::<&str>(IMAGES_TIMEOUT, script, &[], &[], None).await?.ok()?;
    let file = lab.scratch.path().join("shared");
    std::fs::write(&file, &variables)?;
    lab.share(&file, "images.env").await?;

    let mut save = vec![OsStr::new("save"), OsStr::new("--output"), file.as_os_str()];
    save.extend(variables.lines().filter_map(|line| Some(OsStr::new(line.split_once('=')?.1))));
    process::run("docker", &save, &[], None).await?.ok()?;
    lab.share(&file, "images.tar").await?;

    for (dir, name) in
        [("deploy/examples/guestbook", "example.tar"), ("chaos/guestbook", "additions.tar")]
    {
        let dir = repository.join(dir);
        let pack = [
            OsStr::new("-cf"),
            file.as_os_str(),
            OsStr::new("-C"),
            dir.as_os_str(),
            OsStr::new("."),
        ];
        process::run("tar", &pack, &[], None).await?.ok()?;
        lab.share(&file, name).await?;
    }
    Ok(std::fs::remove_file(file)?)
}

/// Brings both projects up as a user without a registry does.
pub(super) async fn deploy(lab: &Lab) -> Result<()> {
    let [first, others @ ..] = MACHINES;
    let load = "docker load --input /srv/shared/images.tar; \
                tar -C /usr -c bin/busybox | docker import - busybox:local";
    try_join_all(MACHINES.map(|machine| lab.sh(machine, load))).await?;
    for Project { name, port, .. } in PROJECTS {
        let unpack = format!(
            "mkdir {name}; cd {name}; tar -xf /srv/shared/example.tar; \
             tar -xf /srv/shared/additions.tar; cp /srv/shared/images.env .env; \
             echo NGINX_PORT={port} >>.env"
        );
        lab.sh(first, &unpack).await?;
    }
    let build = format!(
        "cd {}; . ./.env; \
         docker build --network none --build-arg PYTHON_IMAGE=$PYTHON_IMAGE --tag {WEB_IMAGE} web; \
         docker save --output /srv/shared/web.tar {WEB_IMAGE}",
        BIND.name
    );
    lab.sh(first, &build).await?;
    try_join_all(others.map(|machine| lab.sh(machine, "docker load --input /srv/shared/web.tar")))
        .await?;
    try_join_all(MACHINES.map(|machine| lab.sh(machine, "sync -f /"))).await?;
    let up = PROJECTS.map(async |Project { name, files, .. }| {
        lab.sh(first, &format!("cd {name}; quorate compose -p {name} {files} up")).await
    });
    try_join_all(up).await?;
    let unreplaceable = format!("quorate apply -f {}/unreplaceable.yaml", BIND.name);
    lab.sh(first, &unreplaceable).await.map(drop)
}

impl Project {
    /// All entries in the database that the project uses now.
    pub(super) async fn rows(self, lab: &Lab) -> Result<Vec<u64>> {
        let line = format!(
            "quorate exec -n {} deploy/db -- psql -U guestbook -At -c 'SELECT text FROM entries'",
            self.name
        );
        let output = lab.attempt(MACHINES[0], &line).await?;
        // A database that was initialized again has no table until a front end starts.
        if output.stderr.contains("relation \"entries\" does not exist") {
            return Ok(Vec::new());
        }
        let parse = |row: &str| row.parse().with_context(|| format!("unexpected row {row:?}"));
        output.ok()?.lines().map(parse).collect()
    }
}

/// The PostgreSQL data directories on a machine's disk, whether or not a pod uses them.
pub(super) async fn data_directories(
    lab: &Lab,
    machine: &str,
    after: &str,
) -> Result<Vec<DataDirectory>> {
    // The control file begins with the system identifier.
    let line = "find /root /var/lib/quorate/agent /var/lib/docker/volumes -xdev \
                -ignore_readdir_race -path '*/global/pg_control' | while read -r file; do \
                echo $(od -An -N8 -tu8 \"$file\") \"${file%/global/pg_control}\"; done";
    let directory = |line: &str| {
        let Some((system_id, path)) = line.split_once(' ') else {
            bail!("failed to read the control file in {machine}:{line}");
        };
        let bound = Path::new(path).starts_with(Path::new("/root").join(BIND.name));
        Ok(DataDirectory {
            project: if bound { BIND.name } else { VOLUME.name }.to_owned(),
            after: after.to_owned(),
            machine: machine.to_owned(),
            path: path.to_owned(),
            system_id: system_id.to_owned(),
        })
    };
    lab.sh(machine, line).await?.lines().map(directory).collect()
}
