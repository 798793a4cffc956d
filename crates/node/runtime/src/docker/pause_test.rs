use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::program;

#[test]
fn signal_set_offsets_match_the_code() {
    // The instruction after `lea rsi` is at code offset 14, and the signal set is 76 bytes further.
    let file = program("amd64").unwrap();
    assert_eq!(&file[120 + 14 + 76..], 0x1_4002u64.to_le_bytes());
    assert_eq!(&file[120 + 60 + 30..], 0x1_4002u64.to_le_bytes());
    let file = program("arm64").unwrap();
    assert_eq!(&file[120 + 4 + 100..], 0x1_4002u64.to_le_bytes());
    assert_eq!(&file[120 + 56 + 48..], 0x1_4002u64.to_le_bytes());
}

#[test]
fn builds_elf_only_for_supported_architectures() {
    for name in ["amd64", "x86_64", "arm64", "aarch64"] {
        assert!(program(name).unwrap().starts_with(b"\x7fELF"));
    }
    assert!(program("riscv64").is_none());
}

/// Executes the binary, which catches errors in the machine code.
#[test]
fn reaps_children_and_exits_on_sigterm() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("pause");
    std::fs::write(&path, program(std::env::consts::ARCH).unwrap()).unwrap();
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
    // After `exec`, the pause process inherits the shell's child.
    let mut shell = Command::new("sh");
    shell.args(["-c", "sleep 30 & echo $!; exec \"$0\""]).arg(&path);
    let mut child = shell.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
    let orphan = Pid::from_raw(line.trim().parse().unwrap());
    let pid = Pid::from_raw(i32::try_from(child.id()).unwrap());
    // Wait until the process sleeps in sigtimedwait (state S). It must not exit before that.
    let deadline = Instant::now() + Duration::from_secs(10);
    loop {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
        let wchan = std::fs::read_to_string(format!("/proc/{pid}/syscall")).unwrap_or_default();
        assert!(!stat.contains(") Z "), "it ended by itself");
        if stat.contains("(pause) S ") && !wchan.starts_with("running") {
            break;
        }
        assert!(Instant::now() < deadline, "it never slept: {stat}");
        std::thread::yield_now();
    }
    kill(orphan, Signal::SIGKILL).unwrap();
    // `kill` succeeds on a zombie, so this loops until the child is reaped.
    while kill(orphan, None).is_ok() {
        assert!(Instant::now() < deadline, "the child was not reaped");
        std::thread::yield_now();
    }
    assert!(child.try_wait().unwrap().is_none(), "it exited on SIGCHLD");
    kill(pid, Signal::SIGTERM).unwrap();
    assert!(child.wait().unwrap().success());
}
