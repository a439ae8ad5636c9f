//! The checks before a takeover. They change nothing.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, bail};
use client::{Client, Member, QueryOptions};
use model::member_tags::MemberTags;

use super::freeze::{self, Servers, names};
use super::journal::{Plan, Stage};
use super::{Section, cluster};
use crate::command::snapshot::printable;

/// The most addresses that are tried in each pool.
const CONTACTS_MAX: usize = 8;

/// The time for the clients to learn of the new servers, and to give up on the old ones.
const SWITCH_TIME: Duration = Duration::from_millis(1500);

/// What an agent tells about its datacenter.
struct Side {
    node: String,
    datacenter: String,
    members: Vec<Member>,
    is_encrypted: bool,
    /// `allow` or `deny`, if the agent tells.
    default_policy: Option<String>,
    /// The datacenter that manages its ACLs; empty if it names none.
    acl_datacenter: String,
    /// The gossip keys of the LAN pool; `None` if a member hasn't answered, which fails the whole list.
    keys: Option<BTreeSet<String>>,
}

impl Side {
    async fn read(client: &Client) -> Result<Self, client::Error> {
        let (node, datacenter) = client.agent_node_and_datacenter().await?;
        let is_encrypted = client
            .agent_stats()
            .await?
            .get("serf_lan")
            .and_then(|it| it.get("encrypted"))
            .is_some_and(|it| it == "true");
        let own: serde_json::Value =
            serde_json::from_slice(&client.document("/v1/agent/self", &[]).await?)
                .unwrap_or_default();
        // It has moved twice between HashiCorp's releases.
        let places =
            [&own["Config"], &own["DebugConfig"], &own["DebugConfig"]["ACLResolverSettings"]];
        let default_policy =
            places.into_iter().find_map(|it| it["ACLDefaultPolicy"].as_str()).map(str::to_owned);
        let named =
            places.into_iter().flat_map(|it| [&it["ACLDatacenter"], &it["PrimaryDatacenter"]]);
        let acl_datacenter = named.filter_map(serde_json::Value::as_str).find(|it| !it.is_empty());
        let acl_datacenter = acl_datacenter.unwrap_or_default().to_owned();
        let pools = if is_encrypted { client.keyring().await.ok() } else { Some(Vec::new()) };
        let own =
            pools.map(|all| all.into_iter().filter(|it| !it.wan && it.datacenter == datacenter));
        let keys = own.map(|own| own.flat_map(|it| it.keys.into_keys()).collect());
        Ok(Self {
            members: client.agent_members(false).await?,
            node,
            datacenter,
            is_encrypted,
            default_policy,
            acl_datacenter,
            keys,
        })
    }

    /// Returns the other datacenter from which it takes its tokens.
    fn primary(&self) -> Option<&str> {
        let is_secondary = !["", &*self.datacenter].contains(&&*self.acl_datacenter);
        (is_secondary && self.tag("acls") != Some("0")).then_some(&*self.acl_datacenter)
    }

    fn tag(&self, name: &str) -> Option<&str> {
        self.members.iter().find(|it| it.name == self.node)?.tags.get(name).map(String::as_str)
    }
}

/// Whether a member is a client agent.
pub(super) fn is_client(member: &Member) -> bool {
    MemberTags::parse(&member.tags).is_client()
}

fn contacts<'a>(members: impl Iterator<Item = &'a Member>) -> Vec<String> {
    let alive = members.filter(|it| it.status == Member::ALIVE);
    let addresses = alive.filter_map(|it| {
        Some(SocketAddr::new(it.addr.parse::<IpAddr>().ok()?, it.port).to_string())
    });
    addresses.take(CONTACTS_MAX).collect()
}

/// Explains the first error of the new server.
async fn explain(error: client::Error, from: &Client, to: &Client) -> anyhow::Error {
    if matches!(error, client::Error::Unexpected { code: 403, .. }) {
        if to.status_leader().await.is_ok_and(|it| it.is_empty()) {
            return anyhow!(
                "Error: the new servers have no leader; start as many as bootstrap_expect says, and let them join each other"
            );
        }
        if let Some(old) = Side::read(from).await.ok().filter(|old| old.primary().is_some()) {
            return anyhow!(
                "Error asking the new server: {error}\nThe new servers of a secondary datacenter can't ask the primary about tokens yet. Start them with \
                 primary_datacenter = \"{}\" and an acl.tokens.initial_management, use that token, and name the old one with -from-token-file",
                printable(&old.datacenter)
            );
        }
    }
    freeze::refusal(error, "the new server", "-token-file")
}

/// Returns the plan, and the findings about the state and the servers.
pub(super) async fn check(
    address: &str,
    from: &Client,
    to: &Client,
) -> Result<(Plan, [Section; 2])> {
    let new = match Side::read(to).await {
        Ok(new) => new,
        Err(error) => return Err(explain(error, from, to).await),
    };
    if !new.members.iter().any(|it| it.name == new.node) {
        bail!(
            "Error: the token may not read the nodes of the new servers; name a management token of their cluster with -token-file"
        );
    }
    // All further findings would be about the wrong agent.
    if new.members.iter().find(|it| it.name == new.node).is_some_and(is_client) {
        bail!("Error: -http-addr names a client agent; name a new server");
    }
    if new.tag("raft_vsn").is_some() {
        bail!(
            "Error: -http-addr names one of HashiCorp's servers; name a new one there, and the old leader with -from"
        );
    }
    let servers = Servers::read(from, "-from-token-file").await?;
    let old = Side::read(from).await.context("Error asking the old leader")?;
    let voters = to
        .raft_configuration(&QueryOptions::default())
        .await
        .context("Error asking the new server")?
        .servers
        .iter()
        .filter(|it| it.voter)
        .count();
    freeze::check_rights(to, "the new server", "-token-file").await?;

    let mut section = compare(&old, &new);
    section.missing.extend(lacking_rights(from, &old, &new).await);
    let primary = old.primary().map(str::to_owned);
    if let Some(primary) = &primary {
        section.changes.push(format!(
            "changes of tokens in {primary} arrive only after a restart of the new servers with that primary_datacenter"
        ));
        if !has_replicated_tokens(from).await {
            section.missing.push(format!(
                "the old servers have no copy of the tokens of {primary}; give them a replication token and acl.enable_token_replication first"
            ));
        }
    }
    for Member { name, status, .. } in &new.members {
        match *status {
            Member::ALIVE => {}
            Member::FAILED => section.missing.push(format!(
                "{name} on the new side doesn't run; start it, or remove it there with 'consul force-leave'"
            )),
            _ => section.changes.push(format!("{name} has left the new side, or was removed")),
        }
    }
    // The other new servers can't be asked from here, so the doctor compares them with this one.
    match to.agent_doctor::<Vec<doctor::Finding>>().await {
        Ok(findings) => {
            let differences = findings.into_iter().filter(|it| it.check == "acl");
            section
                .missing
                .extend(differences.map(|it| format!("on the new side, {}", it.message)));
        }
        Err(error) => section
            .changes
            .push(format!("the new servers were not compared with each other: {error}")),
    }
    if voters <= servers.followers.len() {
        section
            .changes
            .push(format!("{voters} new voters replace {} servers", servers.followers.len() + 1));
    }
    let mut file = tempfile::tempfile().context("Error creating a temporary file")?;
    let began = Instant::now();
    let saved = from.snapshot_save(&QueryOptions::default()).await;
    let saved = saved.map_err(|it| freeze::refusal(it, "the old leader", "-from-token-file"))?;
    freeze::receive(saved, &mut file).await?;
    let report = backup::inspect(&file, &backup::Options::default()).map_err(cluster::failed)?;
    // Unlike the losses of a restore, this can't be accepted.
    if report.fault.is_some() {
        section.missing.push(
            "the state can't be restored; delete or correct that record in the old cluster"
                .to_owned(),
        );
    }
    // The inspection has loaded the state as a restore would.
    let pause = began.elapsed() + SWITCH_TIME;
    section.changes.push(format!(
        "writes will pause for about {:.0} s, and up to 10 s longer without -stop-leader",
        pause.as_secs_f64().ceil()
    ));

    let is_no_server = |it: &&Member| !MemberTags::parse(&it.tags).is_server();
    // A client stays, and passes the news on. The leader is the last resort.
    let mut lan = contacts(old.members.iter().filter(is_no_server));
    lan.extend(contacts(old.members.iter().filter(|it| it.name == old.node)));
    let wan = from.agent_members(true).await.context("Error listing the WAN pool")?;
    let wan = contacts(wan.iter().filter(|it| !MemberTags::parse(&it.tags).is_in(&old.datacenter)));
    if !wan.is_empty() && to.agent_members(true).await.unwrap_or_default().is_empty() {
        section
            .missing
            .push("the old servers are federated, and the new one has no WAN pool".to_owned());
    }
    section.source =
        format!("Takeover of datacenter {} from {}", old.datacenter, names(servers.all()));
    let plan = Plan {
        stage: Stage::Checked,
        was_split: false,
        is_in_doubt: false,
        datacenter: old.datacenter,
        primary,
        from: address.to_owned(),
        servers,
        successors: Vec::new(),
        lan,
        wan,
    };
    Ok((plan, [cluster::section(report), section]))
}

/// Whether the leader of a secondary datacenter has copied the tokens. Before Consul 1.4 there is nothing else to copy.
async fn has_replicated_tokens(from: &Client) -> bool {
    let status = from.document("/v1/acl/replication", &[]).await.unwrap_or_default();
    let status: serde_json::Value = serde_json::from_slice(&status).unwrap_or_default();
    let is_legacy = status["ReplicationType"].as_str().is_none_or(|it| it == "legacy");
    let index = &status[if is_legacy { "ReplicatedIndex" } else { "ReplicatedTokenIndex" }];
    status["Running"] == true && index.as_u64().is_some_and(|it| it > 0)
}

/// Returns a finding if the old token, which the new servers know after the restore, may not join the pools and tidy them.
///
/// Releases without this endpoint, and clusters without ACLs, answer with an error and give no finding.
async fn lacking_rights(from: &Client, old: &Side, new: &Side) -> Option<String> {
    let needs =
        [("agent", &*new.node, "write"), ("node", &old.node, "read"), ("operator", "", "write")];
    let actions = needs.map(|(resource, segment, access)| {
        serde_json::json!({"Resource": resource, "Segment": segment, "Access": access})
    });
    let (path, options) = (("/v1/internal/acl/authorize", ""), client::WriteOptions::default());
    let answers =
        from.send_json(client::Method::POST, path, Some(&actions.into()), &options).await.ok()?;
    let denied = needs.iter().zip(answers.as_array()?).filter(|(_, it)| it["Allow"] == false);
    let denied =
        Vec::from_iter(denied.map(|((resource, _, access), _)| format!("{resource}:{access}")));
    (!denied.is_empty()).then(|| {
        format!(
            "the old cluster's token lacks {}, which it needs after the restore; name a management token with -from-token-file",
            denied.join(" and ")
        )
    })
}

/// Compares the settings that the two sides must share.
fn compare(old: &Side, new: &Side) -> Section {
    let is_on = |side: &Side, tag: &str| side.tag(tag).map(|it| it != "0");
    let shared =
        new.members.iter().find(|it| old.members.iter().any(|other| other.name == it.name));
    let mut section = Section::default();
    for (is_fault, fault) in [
        (
            old.datacenter != new.datacenter,
            format!("the new servers are in datacenter {}", new.datacenter),
        ),
        (
            shared.is_some(),
            format!(
                "both sides have a member {}; the new servers need names of their own, and join only each other. \
                 If it is left from an earlier attempt, stop the new servers, remove them with 'consul force-leave -prune' on the old side, \
                 and start them empty",
                shared.map_or("", |it| &it.name)
            ),
        ),
        (
            old.is_encrypted != new.is_encrypted
                || old.keys.as_ref().zip(new.keys.as_ref()).is_some_and(|(old, new)| old != new),
            "the gossip keys differ; give the new servers exactly those of 'consul keyring -list'"
                .to_owned(),
        ),
        (
            is_on(old, "acls").zip(is_on(new, "acls")).is_some_and(|(old, new)| old != new),
            "only one side has ACLs enabled".to_owned(),
        ),
        (
            is_on(old, "use_tls").is_some()
                && is_on(new, "acls").is_some()
                && is_on(new, "use_tls").is_none(),
            "the old servers use TLS; give the new ones certificates of the same authority"
                .to_owned(),
        ),
    ] {
        section.missing.extend(is_fault.then_some(fault));
    }
    match (&old.default_policy, &new.default_policy) {
        (Some(old), Some(new)) if old == new => {}
        (Some(old), Some(new)) => section.missing.push(format!(
            "acl.default_policy is {old} on the old servers, and {new} on the new ones"
        )),
        _ => section
            .changes
            .push("acl.default_policy was not compared, since one side doesn't tell it".to_owned()),
    }
    if old.keys.is_none() || new.keys.is_none() {
        section.changes.push(
            "the gossip keys were not compared, since 'consul keyring -list' fails on one side"
                .to_owned(),
        );
    }
    if new.tag("acls").is_none() {
        section.changes.push(
            "ACLs and TLS were not compared, since the new servers lack behavior_version 1.22"
                .to_owned(),
        );
    }
    let alive = old.members.iter().filter(|it| it.status == Member::ALIVE);
    let releases = BTreeSet::from_iter(
        alive.filter_map(|it| it.tags.get("build")?.split(':').next()).filter(|it| !it.is_empty()),
    );
    section.works.extend(releases.into_iter().map(|it| format!("agents of {it}")));
    section
}
