//! `backup enable` and `backup disable`: the S3 destination of cluster backups.

use std::time::Duration;

use clap::Args;
use futures::future::join_all;
use quorate_client::{Client, Code, v1};

use super::backup::CREATE_TIMEOUT;
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::output::print;
use crate::s3;

/// Longer than a master's test, so that its error arrives.
const TEST_TIMEOUT: Duration = Duration::from_secs(45);

#[derive(Args, Debug)]
pub struct Enable {
    /// s3://BUCKET/PREFIX
    url: String,
}

impl Enable {
    pub async fn run(self, context: &Context) -> Result<()> {
        let wanted = destination(&self.url, |name| std::env::var(name).ok())?;
        let client = context.client()?;
        let leader = Box::pin(test_everywhere(context, &client, &wanted)).await?;
        // The master that sets it needs no time to learn of it before it uploads.
        let on_leader = |timeout| match &leader {
            Some(leader) => client.of_member(leader, timeout),
            None => Ok(client.clone()),
        };
        let encryption = client.encryption_status(false).await?;
        let set =
            on_leader(context.timeout())?.set_backup_destination(Some(wanted.clone())).await?;
        print::line(&format!("The cluster is backed up to {}", wanted.url))?;
        if let Some(previous) = set.previous_url.filter(|url| *url != wanted.url) {
            eprintln!("Warning: earlier backups stay in {previous}, and are no longer listed.");
        }
        if set.shares_volume_key {
            eprintln!(
                "Warning: volume backups have the same S3 key, and nodes receive it. Root on a node \
                 can thus read and delete the cluster backups; give them a key of their own."
            );
        }
        if wanted.key.as_ref().is_some_and(|key| key.session_token.is_some()) {
            eprintln!("Warning: uploads will fail once the AWS_SESSION_TOKEN expires.");
        }
        let effect = "which is now ignored; remove it from MASTER_OPTIONS in its machine.env";
        Box::pin(warn_of_flags(context, &client, effect)).await;
        let uploaded = match on_leader(CREATE_TIMEOUT)?.create_backup().await {
            Ok(made) if !made.uploaded_url.is_empty() => Ok(made.uploaded_url),
            Ok(made) if made.s3_error.is_empty() => Err("the leader has changed".to_owned()),
            Ok(made) => Err(made.s3_error),
            Err(error) => Err(error.to_string()),
        };
        if let Ok(url) = &uploaded {
            print::line(&format!("uploaded {url}"))?;
        }
        print::text(&what_to_keep(&wanted.url, &encryption))?;
        uploaded.map(drop).map_err(|why| {
            CliError::local(format!(
                "the destination is set, but has no backup yet: {why}; run `quorate backup now`"
            ))
        })
    }
}

pub async fn disable(context: &Context) -> Result<()> {
    let client = context.client()?;
    print::line(&match client.set_backup_destination(None).await?.previous_url {
        Some(url) => {
            format!("The destination and its S3 key are removed; the backups in {url} stay")
        }
        None => "The cluster has no destination of backups".to_owned(),
    })?;
    Box::pin(warn_of_flags(context, &client, "and uploads there while it leads")).await;
    Ok(())
}

/// Names the masters that have `--backup-url`.
async fn warn_of_flags(context: &Context, client: &Client, effect: &str) {
    let masters = client.members().await.unwrap_or_default();
    let list = async |master: &v1::Member| {
        client.of_member(master, context.timeout())?.list_backups(false).await
    };
    for (master, answer) in masters.iter().zip(join_all(masters.iter().map(list)).await) {
        if let Some(url) = answer.ok().and_then(|answer| answer.flag_url) {
            eprintln!("Warning: {} has --backup-url={url}, {effect}.", master.name);
        }
    }
}

/// Tests `wanted` from every master that answers, and returns the leader.
async fn test_everywhere(
    context: &Context,
    client: &Client,
    wanted: &v1::BackupDestination,
) -> Result<Option<v1::Member>> {
    let masters = client.members().await?;
    let test = async |master: &v1::Member| {
        // The long timeout is for S3, not for a master that is off.
        let status = client.of_member(master, context.timeout())?.status().await?;
        let tester = client.of_member(master, TEST_TIMEOUT)?;
        let tested = tester.test_backup_destination(wanted.clone()).await;
        Ok::<_, quorate_client::ClientError>((status.role == "leader", tested))
    };
    let answers = Box::pin(join_all(masters.iter().map(test))).await;
    let (mut leader, mut failures, mut has_passed) = (None, Vec::new(), false);
    for (master, answer) in masters.iter().zip(answers) {
        let name = &master.name;
        match answer {
            Ok((is_leader, Ok(v1::TestDestinationResponse { error: None }))) => {
                print::line(&format!("{name}: can write, read, list and delete"))?;
                leader = leader.or_else(|| is_leader.then(|| master.clone()));
                has_passed = true;
            }
            Ok((_, Ok(v1::TestDestinationResponse { error: Some(error) }))) => {
                failures.push(format!("{name}: {error}"));
            }
            Ok((_, Err(error))) => match error.code {
                Code::InvalidArgument | Code::PermissionDenied => return Err(error.into()),
                Code::Unimplemented => failures.push(format!(
                    "{name} runs an older release; upgrade it, and run `quorate upgrade finalize`"
                )),
                _ => failures.push(format!("{name}: {}", error.brief())),
            },
            Err(error) => eprintln!(
                "Warning: {name} was not tested: {}. It gets the destination when it returns; \
                 test it then with `quorate backup now`.",
                error.brief()
            ),
        }
    }
    if has_passed && failures.is_empty() {
        return Ok(leader);
    }
    failures.insert(0, format!("{} did not pass the test, so nothing was changed", wanted.url));
    Err(CliError::local(failures.join("\n  ")))
}

fn destination(
    url: &str,
    environment: impl Fn(&str) -> Option<String>,
) -> Result<v1::BackupDestination> {
    if !url.starts_with("s3://") {
        return Err(CliError::local("the URL must have the form s3://BUCKET/PREFIX"));
    }
    let get = |name: &str| s3::variable(name, &environment);
    let (Some(access_key_id), Some(secret_access_key)) =
        (get("AWS_ACCESS_KEY_ID"), get("AWS_SECRET_ACCESS_KEY"))
    else {
        return Err(CliError::local(
            "S3 needs AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY in the environment",
        ));
    };
    let endpoint = get("AWS_ENDPOINT_URL").map(|url| url.trim_end_matches('/').to_owned());
    if endpoint.as_ref().is_some_and(|url| url.starts_with("http://"))
        && get("AWS_ALLOW_HTTP").as_deref() != Some("true")
    {
        return Err(CliError::local(
            "the S3 endpoint uses plain HTTP; use HTTPS, or set AWS_ALLOW_HTTP=true",
        ));
    }
    let session_token = get("AWS_SESSION_TOKEN");
    Ok(v1::BackupDestination {
        url: url.trim_end_matches('/').to_owned(),
        endpoint,
        region: get("AWS_REGION"),
        key: Some(v1::S3Key { access_key_id, secret_access_key, session_token }),
    })
}

fn what_to_keep(url: &str, encryption: &v1::EncryptionStatusResponse) -> String {
    let source = if encryption.key_command {
        "what a master's key command prints".to_owned()
    } else {
        format!("a copy of {} from a master", encryption.key_file)
    };
    format!(
        "\nFor a rebuild, keep these away from the cluster:\n  \
         - the URL {url} and the AWS_* variables\n  \
         - encryption key {}, which is in no backup: {source}\n\
         Copy the key again after `quorate encryption rotate`, and never into the bucket.\n",
        encryption.active_key
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(url: &str, variables: &str) -> Result<v1::BackupDestination> {
        let pairs = || variables.split(' ').filter_map(|pair| pair.split_once('='));
        destination(url, |name| pairs().find(|pair| pair.0 == name).map(|pair| pair.1.to_owned()))
    }

    #[test]
    fn the_destination_comes_from_the_environment() {
        let key = "AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=secret AWS_SESSION_TOKEN=";
        let http = format!("{key} AWS_ENDPOINT=http://s3.test/ AWS_DEFAULT_REGION=eu");
        let found = parse("s3://b/p/", &format!("{http} AWS_ALLOW_HTTP=true")).unwrap();
        assert_eq!(
            (&*found.url, found.endpoint(), found.region()),
            ("s3://b/p", "http://s3.test", "eu")
        );
        assert_eq!(found.key.unwrap().session_token, None);
        for (url, variables, expected) in [
            ("/backups", key, "s3://BUCKET/PREFIX"),
            ("s3://b", "AWS_ACCESS_KEY_ID=id", "AWS_SECRET_ACCESS_KEY"),
            ("s3://b", &http, "AWS_ALLOW_HTTP"),
        ] {
            assert!(parse(url, variables).unwrap_err().to_string().contains(expected), "{url}");
        }
    }
}
