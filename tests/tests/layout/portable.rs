//! What a workstation needs uses portable Unix only. A top-level item may use Linux if it is marked
//! `#[cfg(target_os = "linux")]`.

use std::collections::BTreeSet;
use std::fs;

/// These, and every crate of ours that they depend on.
const WORKSTATION: &[&str] = &["workstation"];

/// Parts of the names of crates that need Linux, or give unchecked access to it.
const LINUX_CRATES: &[&str] =
    &["fuser", "inotify", "libc", "netlink", "procfs", "rustix", "sd-notify", "systemd"];

const LINUX_CODE: &[&str] = &[
    "\"/proc/",
    "\"/run/systemd",
    "\"/sys/",
    "\"journalctl\"",
    "(\"mount\")",
    "\"systemctl\"",
    "\"umount\"",
    "(\"/proc\")",
    "boot_id(",
    "libc::",
    "os::linux",
];

/// The parts of `nix` in use that every Unix has.
const PORTABLE_NIX: &[&str] = &[
    "errno::",
    "fcntl::{Flock, FlockArg}",
    "Result<",
    "sys::resource::",
    "sys::termios::",
    "unistd::close(",
    "unistd::setsid(",
];

/// They define `boot_id`, for the daemons. It is empty without `/proc`.
const EXEMPT: &[&str] = &["host/src/identity.rs", "host/src/lib.rs"];

fn linux_lines(source: &str) -> Vec<&str> {
    let mut lines = source.lines().take_while(|line| !line.starts_with("mod tests {"));
    let mut found = Vec::new();
    while let Some(line) = lines.next() {
        if line == r#"#[cfg(target_os = "linux")]"# {
            lines.find(|line| !line.starts_with(' ') && line.ends_with(['}', ';']));
        } else if !line.trim_start().starts_with("//") && needs_linux(line) {
            found.push(line);
        }
    }
    found
}

fn needs_linux(line: &str) -> bool {
    let is_portable = |path: &str| PORTABLE_NIX.iter().any(|part| path.starts_with(part));
    LINUX_CODE.iter().any(|code| line.contains(code))
        || !line.replace("unix::", "").split("nix::").skip(1).all(is_portable)
}

#[test]
fn a_workstation_needs_no_linux() -> anyhow::Result<()> {
    let (ours, edges) = crate::workspace()?;
    let crates = crate::directories()?;
    let (mut queue, mut seen, mut files) = (WORKSTATION.to_vec(), BTreeSet::new(), Vec::new());
    while let Some(name) = queue.pop() {
        assert!(!LINUX_CRATES.iter().any(|part| name.contains(part)), "{name} needs Linux");
        if ours.contains(name) && seen.insert(name) {
            let used = edges.iter().filter(|edge| edge.from == name && !edge.test);
            queue.extend(used.map(|edge| edge.to.as_str()));
            crate::seams::sources(&crates[name].join("src"), &mut files)?;
        }
    }
    for file in files {
        let source = fs::read_to_string(&file)?;
        let mut lines = linux_lines(&source);
        if EXEMPT.iter().any(|exempt| file.ends_with(exempt)) {
            lines.retain(|line| !line.contains("boot_id"));
        }
        assert!(lines.is_empty(), "{} needs Linux: {lines:#?}", file.display());
    }
    Ok(())
}

#[test]
fn finds_linux_outside_marked_items() {
    let allowed = "use std::os::unix::fs;\nuse nix::errno::Errno;\n// nix::mount\n\
                   #[cfg(target_os = \"linux\")]\nfn f() {\n    a();\n    nix::mount::b();\n}\n";
    for line in ["use nix::mount;", r#"read("/proc/1/stat")"#, r#"Command::new("systemctl")"#] {
        assert_eq!(linux_lines(&format!("{allowed}{line}")), [line]);
    }
}
