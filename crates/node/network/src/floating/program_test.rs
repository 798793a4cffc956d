use std::os::unix::fs::{PermissionsExt as _, symlink};

use tempfile::TempDir;

use super::*;

pub const IP: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 9);

pub fn command() -> AddressCommand {
    AddressCommand::new("claim", "live").unwrap()
}

fn chmod(path: &Path, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

/// Installs a script as the command `claim`. It runs in the returned directory.
pub fn install(script: &str) -> (TempDir, Programs) {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().to_owned();
    fs::create_dir_all(root.join(DIRECTORY)).unwrap();
    let file = root.join(DIRECTORY).join("claim");
    fs::write(&file, format!("#!/bin/sh\ncd '{}'\n{script}\n", root.display())).unwrap();
    file.ancestors().take_while(|path| path.starts_with(&root)).for_each(|path| chmod(path, 0o755));
    let owner = fs::metadata(&root).unwrap().uid();
    (dir, Programs { root, owner, timeout: TIMEOUT })
}

async fn error(programs: &Programs) -> String {
    programs.run(&command(), IP).await.unwrap_err().to_string()
}

#[tokio::test]
async fn passes_only_the_address() {
    let (dir, programs) = install("echo \"$# $1$CARGO_MANIFEST_DIR\" >seen; sleep 600 &");
    programs.run(&command(), IP).await.unwrap();
    assert_eq!(fs::read_to_string(dir.path().join("seen")).unwrap(), "1 192.0.2.9\n");
}

#[test]
fn only_a_usable_file_counts_as_installed() {
    let (_dir, programs) = install("true");
    assert!(programs.has_any());
    let file = programs.find("claim").unwrap();
    fs::write(&file, "").unwrap();
    assert!(!programs.has_any());
    fs::remove_dir_all(file.parent().unwrap()).unwrap();
    assert!(!programs.has_any());
}

#[tokio::test]
async fn refuses_what_others_can_write() {
    let (dir, mut programs) = install("touch ran");
    let file = programs.find("claim").unwrap();
    for path in file.ancestors().take(5) {
        for mode in [0o775, 0o757] {
            chmod(path, mode);
            let refusal = format!("{} is refused", path.display());
            assert!(error(&programs).await.starts_with(&refusal), "{refusal}");
        }
        chmod(path, 0o755);
    }
    programs.owner += 1;
    assert!(error(&programs).await.contains("is refused"));
    programs.owner -= 1;
    let moved = dir.path().join("moved");
    fs::rename(&file, &moved).unwrap();
    assert!(error(&programs).await.contains("install the pool's command"));
    symlink(moved, file).unwrap();
    assert!(error(&programs).await.contains("is refused"));
    assert!(!dir.path().join("ran").exists());
}

#[tokio::test]
async fn an_empty_file_is_no_success() {
    let (_dir, programs) = install("true");
    fs::write(programs.find("claim").unwrap(), "").unwrap();
    assert!(error(&programs).await.contains("is empty"));
}

#[tokio::test]
async fn reports_the_end_of_the_output_as_plain_text() {
    let script = r"seq 100000; printf '\033[1;31mdenied\033[0m;\r\n\377token\a' >&2; exit 3";
    let (_dir, programs) = install(script);
    let error = error(&programs).await;
    assert!(error.starts_with("its command ended with exit status: 3: "), "{error}");
    assert!(error.ends_with("99999 100000 denied, token") && error.len() < 400, "{error}");
}

#[tokio::test]
async fn a_hung_command_times_out() {
    let (_dir, mut programs) = install("sleep 600");
    programs.timeout = Duration::from_secs(1);
    assert_eq!(error(&programs).await, "its command timed out: no output");
}
