//! `consul migrate takeover`: moves a running datacenter from HashiCorp's servers to ours.

use std::fs::File;
use std::io::Read as _;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use backup::{Change, ItemKind};
use bytes::Bytes;
use client::{Client, QueryOptions, RestoreOptions};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::freeze::{self, names};
use super::journal::{DIR, Journal, Plan, Stage};
use super::preflight;
use super::{INCOMPLETE, print};
use crate::command::outcome::{FAILED, Failure, OK, Status};
use crate::command::snapshot::printable;
use crate::command::{cause, http, output};
use crate::console::Console;
use crate::flags::{Parsed, Syntax, flags};

/// The last snapshot of the old servers, and the first of the new ones, in the journal.
const LAST: &str = "last.snap";
const FIRST: &str = "first.snap";

/// How long the old servers may be listed as alive after the join. A WAN pool may suspect a member for three minutes.
const RETIREMENT_TIMEOUT: Duration = Duration::from_secs(300);

flags! {
    /// Flags of `migrate takeover`.
    struct TakeoverFlags {
        /// HTTP address of the leader of HashiCorp's servers. The flags for TLS apply to it too.
        from: String as "address",
        /// File with a management token of the old cluster. [default: the token for the new server]
        from_token_file: String as "file",
        /// Shell command that kills the old leader, run once the new servers are in use. Without it the leader is asked to leave, and
        /// writes that wait there pause for up to 10 s more.
        stop_leader: String as "command",
        /// Only check, and estimate the pause; or say where an interrupted takeover stands.
        dry_run: bool,
        /// Go on although the state has objects that a restore leaves out, such as those of the service mesh.
        accept_losses: bool,
        /// Go on from a snapshot that the old leader can't confirm as its last. What the old servers have acknowledged since is lost.
        trust_snapshot: bool,
    }
}

pub(in crate::command) const TAKEOVER: Syntax = Syntax {
    name: "migrate takeover",
    arguments: "",
    summary: "Replace HashiCorp's servers while their agents keep running",
    about: "Move the state of a running datacenter to new servers, which have formed a cluster of their own; -http-addr names one of \
            them, and their state is replaced. The command checks both sides, asks you to kill the old followers, verifies that the old \
            leader can't commit any more, moves its state, joins its pools, makes it leave, and compares the states. If it is interrupted, \
            repeat it with the same -dir.\n\nThe exit status is 0 on success, 2 if the checks or the comparison have findings, and 1 on errors.",
    example: "consul migrate takeover -from=10.0.0.1:8500 -dry-run\n\
              consul migrate takeover -from=10.0.0.1:8500 -from-token-file=old.token -stop-leader='ssh 10.0.0.1 pkill -9 consul'",
    flags: &[TakeoverFlags::TABLE, DIR, output::FORMAT, http::AGENT],
};

/// The connections of a takeover.
struct Takeover {
    old: Client,
    new: Client,
    /// The new server, with the token that is valid there after the restore.
    restored: Client,
    journal: Journal,
}

pub(in crate::command) fn takeover(
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<Status, Failure> {
    let flags = TakeoverFlags::read(parsed);
    if flags.from.is_empty() {
        return Err(Failure::usage("Must specify the old leader with -from"));
    }
    let mut connect = |address, token_file| http::client_with(parsed, address, token_file, console);
    let old = connect(Some(&*flags.from), &flags.from_token_file);
    let (restored, new) = (connect(None, &flags.from_token_file), connect(None, ""));
    let takeover =
        Takeover { old: old?, restored: restored?, new: new?, journal: Journal::of(parsed) };
    let mut is_foreign = false;
    let mut checks = Value::Null;
    let outcome = output::with_instructions(parsed, console, |console| {
        http::block_on(http::interruptible(async {
            takeover.check_journal(&flags.from).await.inspect_err(|_| is_foreign = true)?;
            takeover.run(&flags, &mut checks, console).await
        }))
    });
    // The error is printed here, since the advice below must follow it.
    let status = outcome.unwrap_or_else(|why| Failure::from(why).report(&TAKEOVER, console));
    // Another command may be waiting for the old servers to stop.
    let is_valid = |plan: &Plan| plan.stage > Stage::Checked || takeover.journal.lock().is_ok();
    let plan = takeover.journal.load().ok().flatten().filter(|it| !is_foreign && is_valid(it));
    let standing = plan.as_ref().map(Plan::standing);
    if let Some(standing) = &standing {
        output::say(parsed, console, standing);
    }
    // After an error there is a result only if the takeover has begun.
    if status != FAILED || plan.is_some() {
        let json = json!({"Checks": checks, "Stage": plan.map(|it| it.stage), "Advice": standing});
        output::conclude(parsed, console, &json);
    }
    Ok(status)
}

impl Takeover {
    /// Checks that the directory isn't that of other clusters. Before the end, a new server that doesn't answer fails the next step.
    async fn check_journal(&self, from: &str) -> Result<()> {
        let Some(plan) = self.journal.load()? else { return Ok(()) };
        let new = self.either().await;
        if let Ok((_, datacenter)) = new.agent_node_and_datacenter().await {
            self.journal.check_datacenter(&plan, &datacenter)?;
        }
        if plan.stage == Stage::Done {
            let peers = freeze::peers(new).await;
            let peers = peers.map_err(|it| freeze::refusal(it, "the new server", "-token-file"))?;
            self.journal.check_successors(&plan, &peers)?;
        }
        if plan.stage <= Stage::Checked || from == plan.from {
            return Ok(());
        }
        // The old servers may have resumed with another leader. Names alone recur in other clusters.
        let peers = freeze::peers(&self.old).await.unwrap_or_default();
        if plan.servers.all().any(|old| peers.iter().any(|it| it.id == old.id)) {
            return Ok(());
        }
        Err(self
            .journal
            .is_for_another(&plan, format_args!("it began with -from={}", printable(&plan.from))))
    }

    /// Takes the remaining steps. `checks` gets the findings of the first one.
    async fn run(
        &self,
        flags: &TakeoverFlags,
        checks: &mut Value,
        console: &mut Console<'_>,
    ) -> Result<Status> {
        // Resuming records what it finds, also in a dry run. Only a first dry run leaves the directory alone.
        let uses_journal = !flags.dry_run || self.journal.load()?.is_some();
        let _lock = uses_journal.then(|| self.journal.lock()).transpose()?;
        let resumed = if uses_journal { self.resume().await? } else { None };
        let mut plan = match resumed {
            Some(plan) if plan.is_in_doubt && !flags.trust_snapshot => return Ok(INCOMPLETE),
            Some(plan) if flags.dry_run => return Ok(if plan.was_split { INCOMPLETE } else { OK }),
            Some(mut plan) => {
                if std::mem::take(&mut plan.is_in_doubt) {
                    console.eprintln("Warning: whatever the old servers have acknowledged since their snapshot is lost");
                }
                console.println(format_args!(
                    "Going on with the takeover of {}.",
                    printable(&plan.datacenter)
                ));
                plan
            }
            None => {
                let checked = preflight::new_machines(&self.old, &self.new).await?;
                let servers = freeze::Servers::read(&self.old, "-from-token-file").await?;
                print(&checked.sections, console);
                *checks = json!(checked.sections);
                if let Some(obstacle) = checked.obstacle(flags.accept_losses) {
                    console.eprintln(obstacle);
                    return Ok(INCOMPLETE);
                }
                let mut plan = Plan {
                    stage: Stage::Checked,
                    was_split: false,
                    is_in_doubt: false,
                    datacenter: checked.datacenter,
                    primary: checked.primary,
                    from: flags.from.clone(),
                    servers,
                    successors: Vec::new(),
                    lan: checked.lan,
                    wan: checked.wan,
                };
                if flags.dry_run {
                    return Ok(OK);
                }
                self.journal.advance(&mut plan, Stage::Checked)?;
                self.journal.discard_way_back()?;
                plan.servers.freeze(&self.old, console).await?;
                let mut file = self.journal.open(LAST)?;
                plan.servers.save(&self.old, &mut file).await?;
                file.sync_all().map_err(|it| self.journal.failed(it))?;
                self.journal.advance(&mut plan, Stage::Saved)?;
                console.println("Frozen and saved.");
                plan
            }
        };
        if plan.stage == Stage::Saved {
            self.restore(&plan, console).await?;
            self.journal.advance(&mut plan, Stage::Restored)?;
        }
        let mut first = None;
        if plan.stage == Stage::Restored {
            if !plan.has_joined(&self.restored).await? {
                // It has the state of this moment, and is read after the pause.
                let saved = self.restored.snapshot_save(&QueryOptions::default()).await;
                first = Some(saved.context("Error reading the new state")?);
                plan.servers.check_frozen().await?;
                self.join(&plan.lan, false).await?;
            }
            self.journal.advance(&mut plan, Stage::Joined)?;
        }
        let mut status = OK;
        if plan.stage == Stage::Joined {
            console.println("The new servers are in use.");
            stop_leader(&flags.stop_leader, console).await;
            let finished = tokio::select! {
                biased;
                running = plan.servers.until_thawed() => Err(running),
                finished = self.finish(&plan, first, console) => {
                    plan.servers.check_frozen().await.map(|()| finished)
                }
            };
            plan.was_split |= finished.is_err();
            let finished = finished.flatten();
            if finished.is_ok() {
                plan.successors = freeze::peers(&self.restored).await.unwrap_or_default();
            }
            self.journal
                .advance(&mut plan, if finished.is_ok() { Stage::Done } else { Stage::Joined })?;
            status = finished?;
        }
        Ok(if plan.was_split { INCOMPLETE } else { status })
    }

    /// Compares the states, if the first one of the new servers is there, and removes the old servers. Returns the exit status.
    async fn finish(
        &self,
        plan: &Plan,
        first: Option<client::SnapshotDownload>,
        console: &mut Console<'_>,
    ) -> Result<Status> {
        let mut status = OK;
        if let Some(first) = first {
            freeze::receive(first, &mut self.journal.open(FIRST)?).await?;
            status = self.compare(console)?;
        } else {
            console.eprintln(
                "Warning: the states can't be compared any more, since the command was interrupted",
            );
        }
        console.println("Waiting until the old servers are gone...");
        if !plan.wan.is_empty() {
            console.println("The WAN pool takes a minute or two to notice that. Meanwhile, some requests from other datacenters fail.");
        }
        self.join(&plan.wan, true).await?;
        self.retire(plan, console).await.map(|()| status)
    }

    /// Returns the takeover to go on with. One whose old servers have resumed is void, unless the new ones are in use.
    async fn resume(&self) -> Result<Option<Plan>> {
        let Some(mut plan) = self.journal.load()?.filter(|it| it.stage > Stage::Checked) else {
            return Ok(None);
        };
        if plan.stage == Stage::Joined
            && let Err(running) = plan.servers.check_frozen().await
        {
            plan.was_split = true;
            return self.journal.advance(&mut plan, Stage::Joined).and(Err(running));
        }
        if plan.stage == Stage::Done {
            let ours = freeze::peers(self.either().await).await;
            let ours = ours.map_err(|it| freeze::refusal(it, "the new server", "-token-file"))?;
            plan.was_split |=
                !freeze::running_beside(&plan.servers.followers, &ours).await.is_empty();
            self.journal.save(&plan)?;
        }
        // Before the restore, members of the old pool can only have found empty servers, which refuse them.
        let is_used = match plan.stage {
            Stage::Saved => false,
            Stage::Restored => plan.has_joined(&self.restored).await?,
            _ => true,
        };
        if is_used {
            return Ok(Some(Plan { is_in_doubt: false, ..plan }));
        }
        let has_resumed = plan.servers.have_resumed(&self.old).await;
        plan.is_in_doubt = has_resumed.is_none();
        if has_resumed == Some(true) {
            return self.journal.advance(&mut plan, Stage::Checked).map(|()| None);
        }
        self.journal.save(&plan)?;
        if plan.stage == Stage::Restored {
            // A leader that hears no client expires their sessions and removes their nodes, so the state is restored again.
            self.check_unused(&plan).await?;
            plan.stage = Stage::Saved;
        }
        Ok(Some(plan))
    }

    /// Checks that no agent can have used the new servers. One that has just restarted lists too few members to tell.
    async fn check_unused(&self, plan: &Plan) -> Result<()> {
        const ASKING: &str = "Error asking the new server";
        let raft = self.restored.raft_configuration(&QueryOptions::default()).await;
        let members = self.restored.agent_members(false).await.context(ASKING)?;
        // The members of the plan may have been replaced since a join that it doesn't record.
        if let Some(agent) = members.iter().find(|it| preflight::is_client(it)) {
            bail!(
                "Error: the new servers have the client {}, so another restore could undo its writes. If it has made none, stop it, and remove it with 'consul force-leave -prune'",
                printable(&agent.name)
            );
        }
        let is_listed = |name: &str| members.iter().any(|it| it.name == name);
        if raft.context(ASKING)?.servers.iter().all(|it| is_listed(&it.node))
            && !members.iter().any(|it| plan.is_old(it))
        {
            return Ok(());
        }
        Err(anyhow!(
            "Error: the new server is still learning its members; start those that are down, and wait a moment"
        ))
    }

    /// Returns the client whose token the new server knows. A restore may have ended after the command.
    async fn either(&self) -> &Client {
        if self.new.agent_stats().await.is_ok() { &self.new } else { &self.restored }
    }

    async fn restore(&self, plan: &Plan, console: &mut Console<'_>) -> Result<()> {
        let client = self.either().await;
        plan.servers.check_frozen().await?;
        if plan.has_joined(client).await? {
            bail!(
                "Error: the new servers have joined the old pool already. If they refuse its agents, restore {} by hand; otherwise that would undo their writes",
                self.journal.0.join(LAST).display()
            );
        }
        let mut file = self.journal.open(LAST)?;
        let pieces = std::iter::from_fn(move || {
            let mut piece = Vec::new();
            (&mut file)
                .take(256 << 10)
                .read_to_end(&mut piece)
                .map(|read| (read > 0).then(|| Bytes::from(piece)))
                .transpose()
        });
        let restored = client
            .snapshot_restore_with_report(futures::stream::iter(pieces), &RestoreOptions::default())
            .await;
        restored.context("Error restoring the snapshot")?;
        console.println("Restored.");
        Ok(())
    }

    /// Joins a pool through the first of these members that answers, and then tells the others. In a small pool, much gossip goes to the
    /// killed servers.
    async fn join(&self, addresses: &[String], is_wan: bool) -> Result<()> {
        let mut failures = Vec::new();
        for (at, address) in addresses.iter().enumerate() {
            match self.restored.agent_join(address, is_wan).await {
                Ok(()) => {
                    let others =
                        addresses[at + 1..].iter().map(|it| self.restored.agent_join(it, is_wan));
                    let _ = tokio::time::timeout(
                        Duration::from_secs(1),
                        futures::future::join_all(others),
                    )
                    .await;
                    return Ok(());
                }
                Err(error) => {
                    failures.push(anyhow!(error).context(format!("Error joining {address}")))
                }
            }
        }
        if failures.is_empty() { Ok(()) } else { Err(cause::join(failures)) }
    }

    /// Reports what the old servers had and the new ones lack. These have added their own nodes.
    fn compare(&self, console: &mut Console<'_>) -> Result<Status> {
        let [last, first] = [LAST, FIRST].map(|name| self.journal.0.join(name));
        let open =
            |path| File::open(path).map_err(|error| backup::ArchiveError::Source(error).into());
        let difference = backup::diff(|| open(&last), || open(&first))
            .map_err(|error| anyhow!("Error comparing the states: {error}"))?;
        let lost = ItemKind::ALL.map(|kind| {
            (
                kind,
                difference.count(kind, Change::Removed) + difference.count(kind, Change::Changed),
            )
        });
        if lost.iter().all(|(_, count)| *count == 0) {
            console.println(format_args!(
                "Compared: all {} objects are the same.",
                difference.same.values().sum::<u64>()
            ));
            return Ok(OK);
        }
        let lost = Vec::from_iter(
            lost.iter()
                .filter(|(_, count)| *count > 0)
                .map(|(kind, count)| format!("{kind:?} ({count})")),
        );
        console.eprintln(format_args!(
            "These objects differ: {}. See 'consul snapshot diff {} {}'",
            lost.join(", "),
            last.display(),
            first.display()
        ));
        Ok(INCOMPLETE)
    }

    /// Makes the old leader leave, and removes the old servers from both pools once they are gone.
    async fn retire(&self, plan: &Plan, console: &mut Console<'_>) -> Result<()> {
        let removal = async {
            let end = Instant::now() + RETIREMENT_TIMEOUT;
            for is_wan in [false, true].into_iter().filter(|is_wan| !is_wan || !plan.wan.is_empty())
            {
                for server in plan.servers.all() {
                    let name = if is_wan {
                        format!("{}.{}", server.name, plan.datacenter)
                    } else {
                        server.name.clone()
                    };
                    while !self
                        .remove(&name, is_wan)
                        .await
                        .with_context(|| format!("Error removing {}", printable(&name)))?
                    {
                        if Instant::now() >= end {
                            bail!("Error: {} still runs; kill it", names([server]));
                        }
                        sleep(Duration::from_millis(500)).await;
                    }
                }
            }
            Ok(())
        };
        // It may be gone already, and Consul 0.7.1 has no such request.
        let leave = async {
            if let Err(client::Error::Unexpected { .. }) = self.old.agent_leave().await {
                console.println(format_args!(
                    "Now kill {}, which doesn't leave on request.",
                    names([&plan.servers.leader])
                ));
            }
            std::future::pending().await
        };
        tokio::select! {
            removed = removal => removed,
            never = leave => never,
        }
    }

    /// Removes a member unless it is alive. Returns whether it is gone.
    async fn remove(&self, name: &str, is_wan: bool) -> Result<bool, client::Error> {
        match self.restored.agent_members(is_wan).await?.iter().find(|it| it.name == name) {
            None => Ok(true),
            Some(member)
                if [client::Member::ALIVE, client::Member::LEAVING].contains(&member.status) =>
            {
                Ok(false)
            }
            Some(_) if is_wan => {
                self.restored.agent_force_leave_wan(name, true).await.map(|()| true)
            }
            Some(_) => self.restored.agent_prune(name).await.map(|()| true),
        }
    }
}

/// Runs the operator's command, if there is one. After a failure the leader is still asked to leave.
async fn stop_leader(command: &str, console: &mut Console<'_>) {
    if command.is_empty() {
        return;
    }
    match tokio::process::Command::new("/bin/sh")
        .args(["-c", command])
        .env_remove(wire::secrets::JOIN_TOKEN_VARIABLE)
        .kill_on_drop(true)
        .status()
        .await
    {
        Ok(status) if status.success() => {}
        Ok(status) => {
            console.eprintln(format_args!("Warning: -stop-leader has ended with {status}"))
        }
        Err(error) => console.eprintln(format_args!("Warning: -stop-leader can't be run: {error}")),
    }
}
