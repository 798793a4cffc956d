//! Container images for the demo and the tests, built from busybox without a registry.

use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::docker::Daemon;

/// Image of the demo's web server.
pub const WEB_IMAGE: &str = "quorate-demo-web:1";
/// The same under a second name, for rollouts.
pub const WEB_IMAGE_2: &str = "quorate-demo-web:2";

const DOCKERFILE: &str = include_str!("../../../../deploy/demo/Dockerfile");
const CGI: &str = include_str!("../../../../deploy/demo/cgi-bin/hello");

/// Applets of busybox that the image offers.
const APPLETS: &[&str] = &[
    "sh", "httpd", "hostname", "cat", "echo", "env", "ls", "nc", "printf", "sleep", "wget", "true",
    "false", "date", "id", "ip", "nslookup", "ps", "rm", "seq", "tar", "test", "touch", "tr",
];

/// Builds the web image under `tag` for the machine's daemon; quick when it is there already.
pub async fn build_web_image(tag: &str) -> Result<()> {
    build_web_image_for(&Daemon::default(), tag).await
}

/// The same for any daemon.
pub async fn build_web_image_for(daemon: &Daemon, tag: &str) -> Result<()> {
    let context = tempfile::tempdir().context("failed to create the image's build directory")?;
    write_context(context.path()).context("failed to write the image's files")?;
    let dir = context.path().display().to_string();
    let args = ["build", "--quiet", "--network=none", "-t", tag, &dir];
    daemon.run(&args).await?;
    Ok(())
}

fn write_context(dir: &Path) -> Result<()> {
    let bin = dir.join("rootfs/bin");
    let cgi_bin = dir.join("rootfs/www/cgi-bin");
    for path in [&bin, &cgi_bin, &dir.join("rootfs/etc"), &dir.join("rootfs/tmp")] {
        std::fs::create_dir_all(path)?;
    }
    std::fs::write(dir.join("Dockerfile"), DOCKERFILE)?;
    std::fs::write(dir.join("rootfs/etc/passwd"), "root:x:0:0:root:/:/bin/sh\n")?;
    std::fs::write(dir.join("rootfs/www/index.html"), "it works\n")?;
    let script = cgi_bin.join("hello");
    std::fs::write(&script, CGI)?;
    std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o755))?;
    std::fs::copy(busybox()?, bin.join("busybox"))?;
    for applet in APPLETS {
        symlink("busybox", bin.join(applet))?;
    }
    Ok(())
}

fn busybox() -> Result<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path)
        .chain(["/bin".into(), "/usr/bin".into()])
        .map(|dir| dir.join("busybox"))
        .find(|file| file.is_file())
        .context("busybox not found; run tools/install/deps.sh (package busybox-static)")
}
