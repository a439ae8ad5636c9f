//! The findings about the states of both sides.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Seek as _;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use client::{AutopilotConfiguration, Client, Member, QueryOptions, RaftServer, TakeoverPhase};
use snapshots::{Census, Release, Report};

use super::side::Side;
use super::{NEW, is_client, some_of};
use crate::{Section, autopilot, cluster, freeze};

/// The time for the clients to learn of the new servers, and to give up on the old ones.
const SWITCH_TIME: Duration = Duration::from_millis(1500);

/// A snapshot of one side.
pub(super) struct State {
    file: File,
    report: Report,
    /// Empty if a restore would refuse the snapshot.
    census: Census,
    /// How long it took to save it, and to load it as a restore would.
    transfer_time: Duration,
}

impl State {
    /// Saves a snapshot, which also proves that the token may do so.
    pub(super) async fn read(client: &Client, server: &str, token_flag: &str) -> Result<Self> {
        let mut file = tempfile::tempfile().context("Error creating a temporary file")?;
        let began = Instant::now();
        let saved = client.snapshot_save(&QueryOptions::default()).await;
        let saved = saved.map_err(|it| freeze::refusal(it, server, token_flag))?;
        freeze::receive(saved, &mut file).await?;
        let report =
            snapshots::inspect(&file, &snapshots::Options::default()).map_err(cluster::failed)?;
        let transfer_time = began.elapsed();
        file.rewind().map_err(cluster::failed)?;
        let census = match report.fault {
            Some(_) => Census::default(),
            None => snapshots::census(&file).map_err(cluster::failed)?,
        };
        Ok(Self { file, report, census, transfer_time })
    }

    pub(super) fn index(&self) -> u64 {
        self.report.meta.index
    }

    /// Returns the estimate of the pause, as a finding.
    pub(super) fn pause(&self) -> String {
        let pause = self.transfer_time + SWITCH_TIME;
        format!("writes will pause for about {:.0} s", pause.as_secs_f64().ceil())
    }

    /// Returns what a takeover moves and loses. What the operator can't accept goes to `servers`.
    pub(super) fn review(
        &self,
        old: &Side,
        rules: Option<&AutopilotConfiguration>,
        servers: &mut Section,
    ) -> Section {
        if self.report.fault.is_some() {
            servers.missing.push(
                "the state can't be restored; delete or correct that record in the old cluster"
                    .to_owned(),
            );
        }
        let mut report = self.report.clone();
        // An inspection counts these as skipped, but a takeover moves them.
        let moves = |name: &str| match name {
            "Autopilot" => rules.is_some(),
            "ConnectCA" | "ConnectCAConfig" | "ConnectCAProviderState" => old.allows_auto_encrypt(),
            _ => false,
        };
        report.types.extend(report.skipped.extract_if(.., |it| moves(&it.name)));
        let mut section = cluster::section(report);
        for name in rules.into_iter().flat_map(autopilot::left_out) {
            section.changes.push(format!(
                "{name} of autopilot is left out: every server votes, unless voters is set"
            ));
        }
        section.changes.extend(vault_advice(&self.census.vault_prefixes));
        section
    }

    /// Names the services, sessions and locks that end with the agents of these servers. `target` has those of their successors.
    pub(super) fn name_what_ends(
        &self,
        servers: &[RaftServer],
        target: Option<&Census>,
        section: &mut Section,
    ) {
        let ends = |node: &str| servers.iter().any(|it| it.node.eq_ignore_ascii_case(node));
        let others = self.census.nodes.iter().filter(|(name, _)| !ends(name)).map(|(_, it)| it);
        let others = others.chain(target.into_iter().flat_map(|it| it.nodes.values()));
        let staying = BTreeSet::from_iter(others.flat_map(|it| &it.services));
        for (name, node) in self.census.nodes.iter().filter(|(name, _)| ends(name)) {
            let (shared, only): (Vec<_>, Vec<_>) =
                node.services.iter().partition(|it| staying.contains(it));
            if !shared.is_empty() {
                let services = some_of(shared);
                section.changes.push(format!("the instances on the server {name} end: {services}"));
            }
            if !only.is_empty() {
                section.missing.push(format!(
                    "the services on the server {name} end, and no other agent has them: {}; move them to a client agent, or use -in-place",
                    some_of(only)
                ));
            }
            if node.sessions > 0 {
                let locks = if node.locks.is_empty() {
                    String::new()
                } else {
                    format!(", which frees {}", some_of(&node.locks))
                };
                section.missing.push(format!(
                    "the sessions ({}) on the server {name} end{locks}; move their programs to a client agent, or use -in-place",
                    node.sessions
                ));
            }
        }
    }

    /// Returns what the servers of `release` won't have of this state.
    pub(super) fn lost_on_way_back(
        self,
        release: Release,
        datacenter: &str,
        rules: Option<&AutopilotConfiguration>,
    ) -> Result<Vec<String>> {
        let (_, lines) = autopilot::convert(self.file, release, datacenter, rules)?;
        // The first line is a heading.
        Ok(lines.iter().skip(1).map(|it| format!("not kept: {}", it.trim_start())).collect())
    }
}

/// Returns what the new servers have; `None` if they await a takeover, so that it is a copy that no client has used.
pub(super) async fn of_target(to: &Client) -> Result<Option<Census>> {
    let state = State::read(to, NEW, "-token-file").await?;
    if let Some(fault) = &state.report.fault {
        bail!("Error reading the state of the new servers: {fault}");
    }
    match to.takeover(&QueryOptions::default()).await {
        Ok(it) if it.confirmed && it.phase == TakeoverPhase::Awaiting => Ok(None),
        Ok(_) => Ok(Some(state.census)),
        Err(error) => Err(freeze::refusal(error, NEW, "-token-file")),
    }
}

/// Demands that nobody uses the new servers, since the restore replaces all that they have.
pub(super) fn demand_empty(
    target: Option<&Census>,
    (old, new): (&Side, &Side),
    section: &mut Section,
) {
    let Some(census) = target else { return };
    let clients = (new.members.iter().filter(|it| is_client(it)))
        .filter(|it| [Member::ALIVE, Member::FAILED].contains(&it.status));
    // The agents of the new servers register their own services again.
    let is_own = |node: &str| {
        new.members.iter().any(|it| it.name.eq_ignore_ascii_case(node) && !is_client(it))
    };
    let nodes = Vec::from_iter(census.nodes.iter().filter(|(name, _)| !is_own(name)));
    let counts = [
        ("keys", census.keys),
        ("sessions", census.nodes.values().map(|it| it.sessions).sum()),
        ("prepared queries", census.queries),
    ];
    let lists = [
        ("services", BTreeSet::from_iter(nodes.iter().flat_map(|(_, it)| &it.services))),
        ("nodes", nodes.iter().map(|(name, _)| *name).chain(clients.map(|it| &it.name)).collect()),
        ("servers of other datacenters", new.remote_servers().map(|it| &it.name).collect()),
    ];
    let counted = counts.iter().filter(|it| it.1 > 0).map(|(what, it)| format!("{what} ({it})"));
    let listed = lists.into_iter().filter(|it| !it.1.is_empty());
    let listed = listed.map(|(what, names)| format!("{what} ({})", some_of(names)));
    let found = Vec::from_iter(counted.chain(listed));
    if !found.is_empty() {
        section.missing.push(format!(
            "the cluster of {} is in use, and a takeover would erase it: it has {}. Check -http-addr and CONSUL_HTTP_ADDR, or start the new servers empty",
            new.node,
            found.join(", ")
        ));
    }
    if census.has_authority && old.allows_auto_encrypt() {
        section.missing.push(
            "the new servers have a certificate authority of their own, and would drop that of auto_encrypt; start them empty"
                .to_owned(),
        );
    }
    if census.acl_objects > 0 {
        section.changes.push(format!(
            "the tokens, policies and roles of the new servers ({}) are replaced",
            census.acl_objects
        ));
    }
}

/// Returns the finding about Vault's prefixes, whose names any client that writes keys can choose.
fn vault_advice(prefixes: &[String]) -> Option<String> {
    let flags = prefixes.iter().map(|it| format!(" -exclude-prefix={}", wire::shell::quote(it)));
    (!prefixes.is_empty()).then(|| {
        format!(
            "Vault keeps its data here; history would keep what Vault deletes, and an undo could damage it. \
             To use history, exclude that data: consul history enable{}",
            String::from_iter(flags)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_of_keys_stay_text_in_the_advised_command() {
        assert_eq!(vault_advice(&[]), None);
        let advice = vault_advice(&["vault/", "a/$(touch ran)/", "b\nid\n/"].map(String::from));
        assert_eq!(
            advice.unwrap().split_once(": consul history enable ").unwrap().1,
            r"-exclude-prefix=vault/ -exclude-prefix='a/$(touch ran)/' -exclude-prefix=$'b\012id\012/'"
        );
    }
}
