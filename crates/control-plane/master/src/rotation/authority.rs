//! The steps of the two halves of a CA rotation. Each continues from the phase that it finds, also
//! one that a client of the gRPC methods has left.

use std::time::Duration;

use quorate_client::{CaProgress, Client};
use quorate_controllers::operations::{Run, Step, StepError, StepResult};
use quorate_objects::own::operation::Work;
use quorate_pki::{CertificateAuthority, fingerprint, split_bundle};
use quorate_proto::v1::{self, CaPhase};
use tokio::time::{Instant, sleep};

use super::{Masters, addon, retry, retry_on};

/// How long the first half waits for one more node, and the second for the last ones.
const ROTATE_NODE_TIMEOUT: Duration = Duration::from_secs(30);
const FINISH_NODE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for masters and clients to move to new connections: they reload their files every 2 s.
const RECONNECT_TIME: Duration = Duration::from_secs(3);
const INSTALL_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const TRUSTED: &str = "all masters trust the new CA";
const ISSUING: &str = "the new CA issues certificates, and a new key signs service account tokens";
const SERVING: &str = "all masters serve with certificates of the new CA";
const FINISHED: &str = "rotation finished: the old CA, the old service account key and all join \
    tokens are no longer accepted";

pub(super) fn rotate(masters: &Masters) -> Vec<Step> {
    vec![
        // A key whose CA nobody trusts has no effect, and the next rotation replaces it.
        masters.step("Generate", generate),
        masters
            .step("Trust", |run, all| enter(run, all, CaPhase::Trusting, Some(TRUSTED)))
            .commits(),
        masters.step("Issue", |run, all| enter(run, all, CaPhase::Issuing, Some(ISSUING))),
        masters.step("AwaitNodes", await_nodes),
    ]
}

pub(super) fn finish(masters: &Masters) -> Vec<Step> {
    let retire = |run, all| async move {
        sleep(RECONNECT_TIME).await;
        enter(run, all, CaPhase::Retiring, None).await
    };
    vec![
        masters.step("Check", check_finish),
        masters
            .step("Serve", |run, all| enter(run, all, CaPhase::Serving, Some(SERVING)))
            .commits(),
        masters.step("Retire", retire),
        masters.step("Finish", |run, all| enter(run, all, CaPhase::Stable, Some(FINISHED))),
    ]
}

/// The progress of all masters, after those that lacked the next CA's key have been sent it.
async fn survey(all: &Client) -> StepResult<CaProgress> {
    let progress = Box::pin(all.ca_progress()).await.map_err(retry)?;
    if !progress.unreachable.is_empty() {
        return Err(StepError::Retry(format!(
            "a CA rotation needs every master: start these, or remove them with `quorate members \
             remove`\n  {}",
            progress.unreachable.join("\n  ")
        )));
    }
    if progress.phase != CaPhase::Stable && !progress.without_key.is_empty() {
        let next = Box::pin(all.export_next_ca()).await.map_err(retry)?;
        install(all, &progress.without_key, &next).await?;
    }
    Ok(progress)
}

async fn install(all: &Client, members: &[v1::Member], next: &v1::NextCa) -> StepResult {
    for member in members {
        let one = all.of_member(member, INSTALL_TIMEOUT).map_err(retry)?;
        Box::pin(one.install_next_ca(next.clone()))
            .await
            .map_err(|error| retry_on(&member.name, error))?;
    }
    Ok(())
}

/// Takes up the rotation in progress.
fn adopt(run: &Run, progress: &CaProgress) -> StepResult {
    let is_next = |ca: &String| fingerprint(ca).as_ref() == Some(&progress.next);
    let next = split_bundle(&progress.trust.bundle).into_iter().find(is_next);
    let next = next.ok_or(StepError::retry(
        "the masters' CA bundle lacks the new CA; see `quorate ca status`",
    ))?;
    run.set(|status| status.next = Some(next));
    Ok(())
}

async fn generate(run: Run, all: Client) -> StepResult {
    let progress = survey(&all).await?;
    if progress.phase != CaPhase::Stable {
        run.report("resuming the rotation in progress");
        return adopt(&run, &progress);
    }
    let authority = CertificateAuthority::new().map_err(StepError::failed)?;
    let next = v1::NextCa { certificate: authority.certificate().to_owned(), key: authority.key() };
    install(&all, &progress.without_key, &next).await?;
    run.report(format!("created CA {}", fingerprint(&next.certificate).unwrap_or_default()));
    run.set(|status| status.next = Some(next.certificate));
    Ok(())
}

/// Enters a phase once every master has completed the previous one, and succeeds once every master has
/// completed this one.
async fn enter(run: Run, all: Client, phase: CaPhase, result: Option<&str>) -> StepResult {
    let completed = |progress: CaProgress| match progress.pending.as_slice() {
        [] => Ok(progress),
        pending => Err(StepError::Retry(pending.join("\n  "))),
    };
    let (before, next) = (completed(survey(&all).await?)?, run.status().next.unwrap_or_default());
    if let Err(error) = Box::pin(all.advance_ca_rotation(phase, &next)).await {
        // Another client has rotated to another CA, or has replaced this one's key.
        let is_refused = error.code == quorate_client::Code::FailedPrecondition;
        let is_lost = is_refused && fingerprint(&next) != Some(before.next);
        return Err(if is_lost { StepError::Aborted(error.message) } else { retry(error) });
    }
    completed(survey(&all).await?)?;
    result.into_iter().for_each(|text| run.report(text));
    Ok(())
}

/// Waits until there are no obstacles, or they have not become fewer for `timeout`.
async fn wait_for_nodes(run: &Run, all: &Client, timeout: Duration) -> StepResult<CaProgress> {
    let (mut fewest, mut deadline) = (u64::MAX, Instant::now());
    loop {
        let progress = Box::pin(all.ca_progress()).await.map_err(retry)?;
        let left = progress.old_nodes.len() as u64 + u64::from(progress.stale_objects);
        if left < fewest {
            (fewest, deadline) = (left, Instant::now() + timeout);
        }
        if left == 0 || Instant::now() >= deadline {
            return Ok(progress);
        }
        run.doing(progress.obstacles().join("; "));
        sleep(POLL_INTERVAL).await;
    }
}

async fn await_nodes(run: Run, all: Client) -> StepResult {
    let progress = wait_for_nodes(&run, &all, ROTATE_NODE_TIMEOUT).await?;
    if progress.old_nodes.is_empty() {
        run.report("all nodes have new certificates");
    }
    for obstacle in progress.obstacles() {
        run.note(format!("Warning: {obstacle}"));
    }
    addon::restart(&run, &all, &progress.next).await;
    Ok(())
}

async fn check_finish(run: Run, all: Client) -> StepResult {
    let progress = survey(&all).await?;
    let obstacles = match progress.phase {
        CaPhase::Stable => {
            run.report("no CA rotation is in progress");
            return Err(StepError::NothingToDo);
        }
        CaPhase::Trusting => {
            return Err(StepError::failed(
                "the new CA has issued nothing yet: run `quorate ca rotate` first",
            ));
        }
        CaPhase::Issuing => wait_for_nodes(&run, &all, FINISH_NODE_TIMEOUT).await?.obstacles(),
        CaPhase::Serving | CaPhase::Retiring => Vec::new(),
    };
    if *run.work() != (Work::FinishCARotation { force: Some(true) }) && !obstacles.is_empty() {
        return Err(StepError::Failed(format!(
            "{}\n  Fix that and try again, or pass --force. A node without a new certificate then has \
             to be deleted and join again.",
            obstacles.join("\n  ")
        )));
    }
    for obstacle in obstacles {
        run.note(format!("Warning: finishing although {obstacle}"));
    }
    // In case the first half has failed to, or a client has run it.
    addon::restart(&run, &all, &progress.next).await;
    adopt(&run, &progress)
}
