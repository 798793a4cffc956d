//! The `members` command: manages the Raft membership of the control plane, and records changes in
//! `cluster.json`.

use clap::{ArgGroup, Args, Subcommand};
use quorate_client::{Client, ClusterFile, v1};
use serde_json::{Map, Value};

use crate::context::Context;
use crate::error::{CliError, Result};
use crate::local::file;
use crate::local::kubeconfig::{self, KUBECONFIG};
use crate::output::{print, table};

/// The subcommands of `quorate members`.
#[derive(Subcommand, Debug)]
pub enum Members {
    /// List the masters
    List {
        /// Output format
        #[arg(long, short, value_parser = ["json"])]
        output: Option<String>,
    },
    /// Add a master; start it afterwards with `quorate master --join`
    Add(Add),
    /// Promote a learner that has caught up to voter; for a standby, this adds a voter for good
    Promote {
        /// Name of the learner
        name: String,
    },
    /// Change the URLs at which a master is reached
    ///
    /// On a machine that `init` or `join` has set up, use `quorate set-address` instead.
    #[command(group(ArgGroup::new("urls").required(true).multiple(true)))]
    Update {
        /// Name of the master
        name: String,
        /// URL at which the other masters reach it
        #[arg(long, value_name = "URL", group = "urls")]
        peer_url: Option<String>,
        /// URL at which clients reach it
        #[arg(long, value_name = "URL", group = "urls")]
        client_url: Option<String>,
    },
    /// Remove a master permanently, or accept that autopilot has removed it
    Remove {
        /// Name of the master
        name: String,
    },
    /// Replace a master: remove the old one, then add the new one
    Replace {
        /// Name of the master to remove, usually one that has lost its disk
        old: String,
        #[command(flatten)]
        new: Add,
    },
    /// Transfer leadership to another master
    TransferLeader {
        /// Name of the new leader [default: the most up-to-date follower of the highest priority]
        name: Option<String>,
    },
}

#[derive(Args, Debug)]
pub struct Add {
    /// Name of the new master
    name: String,
    /// URL at which the other masters reach it
    #[arg(long, value_name = "URL")]
    peer_url: String,
    /// URL at which clients reach it
    #[arg(long, value_name = "URL")]
    client_url: String,
    /// Keep it as a non-voting learner instead of promoting it automatically
    #[arg(long)]
    learner: bool,
}

impl Members {
    pub async fn run(self, context: &Context) -> Result<()> {
        let client = context.client()?;
        match self {
            Self::List { output } => list(&client, output.is_some()).await?,
            Self::Add(new) => add(context, &client, new).await?,
            Self::Promote { name } => {
                client.promote_member(&name).await?;
                print::line(&format!("{name} promoted to voter"))?;
            }
            Self::Update { name, peer_url, client_url } => {
                let [peer_url, client_url] = [peer_url, client_url].map(Option::unwrap_or_default);
                let request = v1::UpdateMemberRequest { name, peer_url, client_url };
                let member = client.update_member(request).await?;
                record(context, |file| file::set_urls(file, &member));
                let v1::Member { name, client_url, peer_url, .. } = member;
                print::line(&format!("{name} updated: clients {client_url}, peers {peer_url}"))?;
            }
            Self::Remove { name } => drop(remove(context, &client, &name).await?),
            Self::Replace { old, new } => Box::pin(replace(context, &client, &old, new)).await?,
            Self::TransferLeader { name } => {
                let now = client.transfer_leader(name.as_deref()).await?;
                print::line(&format!("{} is the leader in term {}", now.leader, now.term))?;
            }
        }
        Ok(())
    }
}

async fn replace(context: &Context, client: &Client, old: &str, mut new: Add) -> Result<()> {
    if old == new.name {
        return Err(CliError::local("the new master must have a different name from the old one"));
    }
    // First: with a dead member and a new one that has not started, one more failure would cost the
    // majority.
    let is_standby = remove(context, client, old).await? && !new.learner;
    new.learner |= is_standby;
    add(context, client, new).await?;
    if is_standby {
        print::line("it takes the place of a standby: start it with `--join --standby`")?;
    }
    Ok(())
}

/// What to append to the error of a request that `master` has failed.
pub(super) fn standby_remedy(master: &v1::Member) -> String {
    if !master.standby {
        return String::new();
    }
    format!("\n  if this standby is gone for good, run `quorate members remove {}`", master.name)
}

/// Returns whether the master had been declared a standby.
async fn remove(context: &Context, client: &Client, name: &str) -> Result<bool> {
    let is_member = client.members().await?.iter().any(|it| it.name == name);
    let was_standby = client.remove_member(name).await?;
    record(context, |file| file::remove_master(file, name));
    if context.cluster().is_ok_and(|file| file.urls().iter().any(|url| url.starts_with("https:"))) {
        eprintln!(
            "note: the disk of {name} may still hold the CA key and the encryption key. Run \
             `quorate leave` there; if you no longer control that disk, run `quorate ca rotate` \
             and `quorate encryption rotate`"
        );
    }
    let accepted = if is_member { "" } else { " earlier; the smaller cluster is accepted" };
    print::line(&format!("{name} removed{accepted}")).map(|()| was_standby)
}

async fn add(context: &Context, client: &Client, new: Add) -> Result<()> {
    let Add { name, peer_url, client_url, learner } = new;
    let request = v1::AddMemberRequest { name, peer_url, client_url, learner };
    let member = client.add_member(request).await?;
    record(context, |file| file::add_master(file, &member));
    let vote = if learner { "" } else { "; it is promoted to voter once it has caught up" };
    print::line(&format!("{} added as member {}{vote}", member.name, member.id))
}

/// Brings `cluster.json` up to date, and the kubeconfig beside it. The cluster has changed by then, so
/// that is done, whatever becomes of the files.
fn record(context: &Context, change: impl FnOnce(&mut Map<String, Value>)) {
    let record = || {
        let folder = context.cluster()?.folder;
        let _lock = file::lock(&folder)?;
        file::change(&folder, change)?;
        // Somebody else's file may have that name, too. What `up` makes has an endpoint.
        let ours = ClusterFile::load(&folder)?.endpoint.is_some();
        if ours && folder.join(KUBECONFIG).exists() { kubeconfig::write(&folder) } else { Ok(()) }
    };
    if let Err(error) = record() {
        eprintln!("{error}\n  update the list of masters in {} manually", file::FILE);
    }
}

async fn list(client: &Client, json: bool) -> Result<()> {
    let members = client.members().await?;
    if json {
        let all = members.iter().map(|m| {
            serde_json::json!({
                "id": m.id, "name": m.name, "peerUrl": m.peer_url, "clientUrl": m.client_url,
                "learner": m.learner, "leader": m.leader, "lag": m.lag,
                "zone": m.zone, "standby": m.standby, "leaderPriority": m.priority(),
            })
        });
        return print::line(&format!("{:#}", all.collect::<Value>()));
    }
    let mut rows = vec![["NAME", "ROLE", "CLIENTS", "PEERS"].map(str::to_owned).to_vec()];
    for member in &members {
        let role = match (member.leader, member.learner) {
            (true, _) => "leader",
            _ if member.standby => "standby",
            (_, true) => "learner",
            _ => "follower",
        };
        rows.push(table::row(&[&member.name, &role, &member.client_url, &member.peer_url]));
    }
    let extra: Vec<_> = members.iter().map(|it| (it.zone.as_str(), Some(it.priority()))).collect();
    super::member_columns::append(&mut rows, &extra);
    print::text(&table::render(&rows))
}
