//! Runs rsync between two holder pods, over two exec streams that the leader joins.

use std::time::Duration;

use quorate_objects::volume_access::HOLDER_PATH;
use quorate_registry::remote::{AgentError, Exec, Exited};

use crate::operations::runner::{Run, StepError, StepResult};
use crate::operations::volumes::agents;

const COMMAND_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// Starts the sender. The stream moves to descriptors 3 and 4, for [`REMOTE_SHELL`], and rsync's own
/// output to standard error.
const SEND: &str = r#"exec 3<&0 4>&1 </dev/null >&2; exec rsync "$@""#;
/// Takes the place of ssh: sends the receiver's command line, and then relays both directions.
const REMOTE_SHELL: &str =
    r#"sh -c 'shift; echo "$*" >&4; exec 5<&0; cat <&5 >&4 & exec cat <&3' relay"#;
const RECEIVE: &str = "set -f; read -r line; exec $line";
const OPTIONS: [&str; 14] = [
    // Compares times to the nanosecond.
    "--modify-window=-1",
    "--archive",
    "--hard-links",
    "--acls",
    "--xattrs",
    // The node labels the files itself, and --acls covers the system namespace.
    "--filter=-x security.selinux",
    "--filter=-x system.*",
    // Each volume keeps its own mark, even if a webhook lets the holder pods see it.
    "--filter=-x trusted.quorate.*",
    "--sparse",
    "--numeric-ids",
    "--delete",
    "--partial",
    "--compress",
    "--blocking-io",
];
/// rsync's exit code when files were deleted while it ran.
const VANISHED: i32 = 24;
/// rsync's exit code when it could not transfer some files, such as one that was being truncated.
const PARTIAL: i32 = 23;
/// The exit code after SIGKILL.
const KILLED: i32 = 137;
/// What marks the errors of the target's side.
const TARGET_ERRORS: [&str; 2] = ["[receiver]", "[generator]"];
/// In the output when the target's disk is full. The holder pods have no locale.
const NO_SPACE: &str = "No space left on device";
const DIFFERS: &str = "differs: ";
/// The line for a hard link that only the sender has.
const LINK_DIFFERS: &str = "differs: h";

/// One run of rsync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pass {
    /// Copies files whose size or time differs, while pods write to them.
    Live,
    /// Compares the content of every file, because a write through `mmap` need not change its time.
    Final,
    /// Compares in the other direction, and changes nothing. rsync never separates hard links of
    /// equal content, and notices them only on the sender.
    Links,
    /// Replaces every file, which separates them.
    Rewrite,
    /// Fails if anything is left to copy, which means that something still writes.
    Check,
}

impl Pass {
    fn options(self) -> Vec<&'static str> {
        let own: &[&'static str] = match self {
            Self::Live => &["--timeout=600"],
            Self::Final => &["--checksum"],
            Self::Rewrite => &["--ignore-times"],
            Self::Links | Self::Check => &["--dry-run", "--out-format=differs: %i %n"],
        };
        [OPTIONS.as_slice(), own].concat()
    }

    fn judge(self, sender: &Exited, receiver: &Exited) -> StepResult {
        let text = format!("{}{}", sender.text, receiver.text);
        let has_target_failed = TARGET_ERRORS.iter().any(|mark| text.contains(mark));
        let is_change = |code: i32| code == VANISHED || (code == PARTIAL && !has_target_failed);
        let is_ok = |code: i32| code == 0 || (self == Self::Live && is_change(code));
        if !is_ok(sender.code) || !is_ok(receiver.code) {
            let code = if is_ok(sender.code) { receiver.code } else { sender.code };
            let is_killed = receiver.code == KILLED;
            let hint = if is_killed { "; check the target's disk space and memory" } else { "" };
            let why = format!("rsync exited with {code}: {}{hint}", text.trim());
            // A full disk harms the target's other pods, so the copy must go at once.
            let continues = self == Self::Live && !text.contains(NO_SPACE);
            return Err(if continues { StepError::Retry(why) } else { StepError::Failed(why) });
        }
        match sender.text.lines().find_map(|line| line.strip_prefix(DIFFERS)) {
            Some(file) if self != Self::Links => Err(StepError::Failed(format!(
                "the copy differs from the volume ({file}); stop whatever else writes to it"
            ))),
            _ => Ok(()),
        }
    }
}

/// The holder pods of a PVC and of its staging PVC.
pub struct Holders<'a> {
    pub run: &'a Run,
    pub claim: &'a str,
    pub source: String,
    pub target: String,
}

async fn bounded<T>(command: impl Future<Output = Result<T, AgentError>>) -> StepResult<T> {
    let ended = tokio::time::timeout(COMMAND_TIMEOUT, command).await;
    ended.map_err(|_| StepError::failed("the copy timed out"))?.map_err(StepError::retry)
}

impl Holders<'_> {
    async fn exec(&self, pod: &str, command: &[&str]) -> StepResult<Exited> {
        bounded(agents(self.run)?.exec(Exec { namespace: self.run.namespace(), pod, command }))
            .await
    }

    /// Makes the copy equal to the volume, whose pods have stopped, and checks that it is.
    pub async fn finish(&self) -> StepResult {
        self.copy(Pass::Final).await?;
        if self.copy(Pass::Links).await?.contains(LINK_DIFFERS) {
            self.copy(Pass::Rewrite).await?;
            if self.copy(Pass::Links).await?.contains(LINK_DIFFERS) {
                return Err(StepError::failed("hard links changed during the move; try again"));
            }
        }
        self.copy(Pass::Check).await.map(drop)
    }

    /// Runs rsync once, and returns the beginning of its output.
    pub async fn copy(&self, pass: Pass) -> StepResult<String> {
        let mut pods = [self.source.as_str(), self.target.as_str()];
        if pass == Pass::Links {
            pods.reverse();
        }
        let (from, to) = (format!("{HOLDER_PATH}/"), format!("target:{HOLDER_PATH}/"));
        let mut send = vec!["sh", "-c", SEND, "sh"];
        send.extend(pass.options());
        send.extend(["--rsh", REMOTE_SHELL, from.as_str(), to.as_str()]);
        let sender = Exec { namespace: self.run.namespace(), pod: pods[0], command: &send };
        let receiver = Exec { pod: pods[1], command: &["sh", "-c", RECEIVE], ..sender };
        let sent = |bytes: u64| {
            self.run.doing(format!("Copying {}: {} MiB sent", self.claim, bytes >> 20))
        };
        let (sender, receiver) = bounded(agents(self.run)?.join([sender, receiver], &sent)).await?;
        pass.judge(&sender, &receiver)?;
        Ok(sender.text)
    }

    /// The space for a copy of the source.
    pub async fn needed_bytes(&self) -> StepResult<u64> {
        // `du` also fails when a file is deleted meanwhile, but still prints its sum.
        let script = format!("du -sxk {HOLDER_PATH} 2>&-");
        let used = self.exec(&self.source, &["sh", "-c", &script]).await?.text;
        let used = number(&used)?.saturating_mul(1024);
        // rsync writes a changed file beside its old copy, and the pods go on writing.
        Ok(used.saturating_add(used / 10))
    }

    /// Writes the copy to the target's disk.
    pub async fn flush(&self) -> StepResult {
        let synced = self.exec(&self.target, &["sync", "-f", HOLDER_PATH]).await?;
        if synced.code == 0 {
            return Ok(());
        }
        Err(StepError::Failed(format!("failed to flush the copy: {}", synced.text.trim())))
    }
}

fn number(text: &str) -> StepResult<u64> {
    let number = text.split_whitespace().next().and_then(|word| word.parse().ok());
    number
        .ok_or_else(|| StepError::Failed(format!("failed to measure the volume: {}", text.trim())))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a script beside the volumes `a` and `b`. Each pass is a function that runs the real rsync.
    fn shell(script: &str) -> String {
        let passes =
            [Pass::Live, Pass::Final, Pass::Links, Pass::Rewrite, Pass::Check].map(|pass| {
                format!("{pass:?}() {{ rsync '{}' $1/ $2/; }}; ", pass.options().join("' '"))
            });
        let start = r#"d=$(mktemp -d); trap 'rm -r "$d"' EXIT; cd "$d"; mkdir a b"#;
        let script = format!("{start}; {}{script}", passes.concat());
        let output = std::process::Command::new("sh").arg("-ec").arg(script).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    #[test]
    fn check_sees_a_write_within_the_second() {
        let copied = "echo 1 >a/f; touch -d @9.1 a/f; Final a b";
        let text = shell(&format!("{copied}; echo 2 >a/f; touch -d @9.2 a/f; Check a b"));
        assert!(Pass::Check.judge(&Exited { code: 0, text }, &Exited::default()).is_err());
    }

    #[test]
    fn separated_hard_links_stay_separate() {
        let split = "echo 1 >a/f; ln a/f a/g; Live a b; rm a/g; cp -p a/f a/g; Final a b";
        assert!(shell(&format!("{split}; Links b a")).contains(LINK_DIFFERS));
        assert_eq!(
            shell(&format!("{split}; Rewrite a b; Links b a; Check a b; stat -c %h b/g")),
            "1\n"
        );
    }

    #[test]
    fn only_a_live_pass_may_see_changes() {
        let exited = |code: i32, text: &str| Exited { code, text: text.into() };
        let fine = Exited::default();
        assert!(Pass::Live.judge(&exited(VANISHED, ""), &fine).is_ok());
        assert!(Pass::Final.judge(&exited(VANISHED, ""), &fine).is_err());
        let truncated = exited(PARTIAL, "rsync: [sender] read errors mapping");
        assert!(Pass::Live.judge(&truncated, &fine).is_ok());
        assert!(Pass::Final.judge(&truncated, &fine).is_err());
        assert!(Pass::Live.judge(&exited(PARTIAL, "rsync: [receiver] mkstemp"), &fine).is_err());
        assert!(Pass::Final.judge(&fine, &exited(11, "No space left")).is_err());
        assert!(Pass::Check.judge(&exited(0, "a warning\n"), &fine).is_ok());
        assert!(Pass::Check.judge(&exited(0, "differs: <f.st...... wal\n"), &fine).is_err());
        assert!(Pass::Check.options().concat().contains(DIFFERS));
    }
}
