//! Executes the steps of the state machine, and reports them.

use std::fs::File;
use std::io;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use client::{
    AutopilotConfiguration, Client, QueryOptions, RestoreOptions, TakeoverRelease, WriteOptions,
};
use futures::future::join_all;
use platform::file::{Readers, replace};
use serde_json::json;
use snapshots::Release;
use takeover::ticket::{Ticket, Voter};
use takeover::{
    Observations, Phase, Plan, Seen, Server, Situation, Step, WayBack, names, raft_directory,
};
use tokio::time::sleep;
use wording::{labeled, printable};

use super::{Driver, End, as_warning};
use crate::freeze::{self, pieces, refusal, stale};
use crate::hosts::Script;
use crate::journal::{BACK, CONVERTED, FIRST, LAST};
use crate::observe::api_phase;
use crate::{autopilot, finish, preflight, way_back};

/// How often a replaced server tries its connections, and the pause in between. It has only just started.
const TRIALS: usize = 3;
const TRIAL_INTERVAL: Duration = Duration::from_millis(500);

const WAIT_FOR_FAILURE: &str = "Wait until no client lists one of our servers as alive: 0.7.1 would make them voters, and lose its quorum. ";

/// The result of a step that has not failed.
pub(super) enum Executed {
    Done,
    /// The servers are no longer as they were observed, so the step has had no effect.
    Overtaken,
    Ended(End),
}

impl Driver<'_> {
    pub(super) async fn execute(
        &mut self,
        step: &Step,
        plan: &mut Plan,
        seen: &Observations,
    ) -> Result<Executed> {
        match step {
            Step::Record(_) => {}
            Step::Check => return self.check(plan).await,
            Step::CheckBack => return self.check_back(plan).await,
            Step::Commit { phase, plan, cas } => return self.commit(*phase, plan, *cas).await,
            Step::AskToKill(servers) => self.caller.say(format_args!(
                "Now kill these servers with SIGKILL, and keep them from restarting: {}\nLeave {} running. Waiting...",
                names(servers),
                printable(&plan.servers.leader.name)
            )),
            Step::Replace(server) => self.replace(plan, server).await?,
            Step::Try(server) => return self.try_server(plan, server).await,
            Step::Save { .. } => {
                let saved = self.sides.old_leader(plan)?.snapshot_save(&stale()).await;
                self.journal.receive(LAST, saved.context("Error saving a snapshot")?).await?;
            }
            Step::Restore { cas } => self.restore(plan, *cas).await?,
            Step::Join => {
                if !plan.is_in_place {
                    finish::join(self.sides.ours(), &plan.lan, false).await?;
                }
                self.caller.say("The new servers are in use.");
            }
            Step::Finish => return self.finish(plan).await,
            Step::Fence(servers) => {
                self.hosts.run(plan, servers, Script::Fence).await?;
                self.caller.say(format_args!("Fenced {}.", names(servers)));
            }
            Step::Unfence(servers) => self.hosts.run(plan, servers, Script::Unfence).await?,
            Step::SaveOurs { from } => self.save_ours(plan, from.as_ref(), seen).await?,
            Step::ReadTickets(servers) => self.read_tickets(plan, servers).await,
            Step::Stage(server) => self.stage(plan, server, seen).await?,
            Step::Release { server, term } => {
                let which = term.map_or(TakeoverRelease::Kept, |term| TakeoverRelease::Staged { term });
                let released = self.sides.host(server)?.takeover_release(which).await;
                released.with_context(|| format!("Error releasing {}", names([server])))?;
            }
            Step::Reinstate(server) if self.hosts.can_replace() => {
                self.hosts.replace(plan, server, None)?;
                self.caller.say(format_args!("Starting HashiCorp's program on {}.", names([server])));
            }
            Step::Reinstate(server) => self.caller.say(format_args!(
                "Now install HashiCorp's program on {}, and start it. Ours has stopped.",
                names([server])
            )),
            Step::Write => self.write(plan)?,
            Step::Wait(wait) => return self.wait(wait, plan, seen).await,
            Step::Stop(standing) => {
                self.tidy(standing, plan).await?;
                return Ok(Executed::Ended(End::Stopped(standing.clone())));
            }
        }
        Ok(Executed::Done)
    }

    async fn commit(&mut self, phase: Phase, plan: &Plan, cas: u64) -> Result<Executed> {
        let (json, options) = (json!(plan), WriteOptions::default());
        let committed =
            self.sides.ours().set_takeover(api_phase(phase), &json, cas, &options).await;
        if !committed.map_err(|it| refusal(it, "our servers", "-token-file"))? {
            return Ok(Executed::Overtaken);
        }
        if plan.way_back == Some(WayBack::Begun) {
            // Our servers have served since an earlier way back was written.
            self.journal.discard_way_back()?;
            self.caller.say("Our servers acknowledge no more writes.");
        }
        Ok(Executed::Done)
    }

    /// Gives a host its ticket, and replaces HashiCorp's program there, or asks the operator for what the flags don't say.
    async fn replace(&mut self, plan: &Plan, server: &Server) -> Result<()> {
        let ticket = Ticket {
            id: plan.id.clone(),
            plan: json!(plan).to_string(),
            voters: voters(plan),
            token_sha256: Ticket::hash_token(self.sides.named.token().as_bytes()),
        };
        let name = names([server]);
        if self.hosts.can_replace() {
            self.hosts.replace(plan, server, Some(&ticket))?;
            self.caller.say(format_args!("Replacing {name}."));
            return Ok(());
        }
        if self.hosts.can_run() {
            self.hosts.run_on(plan, server, Script::WriteTicket(&ticket)).await?;
        } else {
            let path = self.journal.0.join(Ticket::FILE);
            let written = replace(&path, ticket.to_json().as_bytes(), Readers::All);
            written.map_err(|it| self.journal.failed(it))?;
            self.caller.say(format_args!(
                "Copy {} into the directory {} on {name}, so that the agent's user can read it.",
                path.display(),
                printable(&self.hosts.data_dir(plan, server)?)
            ));
        }
        self.caller.say(format_args!(
            "Now kill the agent on {name} with SIGKILL, install our program, and start it."
        ));
        Ok(())
    }

    /// Adds the tickets of these hosts to the plan, and one that lies in the command's directory.
    async fn read_tickets(&self, plan: &mut Plan, servers: &[Server]) {
        let copy = Ticket::load(&self.journal.0).transpose();
        let mut tickets =
            Vec::from_iter(copy.map(|it| -> Result<Plan> { Ok(serde_json::from_str(&it?.plan)?) }));
        for server in servers.iter().filter(|_| self.hosts.can_run()) {
            tickets.push(self.hosts.ticket_plan(plan, server, Script::ShowTicket).await);
        }
        for ticket in tickets {
            match ticket {
                Ok(ticket) => plan.add_ticket(&ticket),
                Err(error) => self.caller.warn(as_warning(&error)),
            }
        }
    }

    async fn try_server(&mut self, plan: &Plan, server: &Server) -> Result<Executed> {
        let (ours, leader) = (self.sides.host(server)?, self.sides.old_leader(plan)?);
        let mut trials = 1;
        let section = loop {
            match preflight::replaced(&ours, &leader).await {
                Ok(section) if section.missing.is_empty() => return Ok(Executed::Done),
                tried if trials == TRIALS => break tried?,
                _ => trials += 1,
            }
            sleep(TRIAL_INTERVAL).await;
        };
        let sections = [section];
        self.caller.show(&sections);
        self.checks = json!(sections);
        self.caller.name_obstacle("Correct what is missing on all servers, and restart that one. The old servers still have their quorum");
        Ok(Executed::Ended(End::NeedsAttention))
    }

    async fn restore(&mut self, plan: &Plan, cas: u64) -> Result<()> {
        if self.run.trusts_snapshot {
            self.caller
                .warn("whatever the old servers have acknowledged since their snapshot is lost");
        }
        // Before the restore, while the token is still valid.
        if let Some(rules) = rules(plan)? {
            autopilot::write(self.sides.ours(), &rules).await?;
        }
        let (archive, options) = (pieces(self.journal.read(LAST)?), RestoreOptions::default());
        let restored = self.sides.ours().restore_for_takeover(archive, &options, cas).await;
        restored.context("Error restoring the snapshot")?;
        self.caller.say("Restored.");
        self.sides.prefer_old_token();
        // Without it the states are not compared, which is better than a longer pause.
        self.first = self.sides.ours().snapshot_save(&QueryOptions::default()).await.ok();
        Ok(())
    }

    async fn finish(&mut self, plan: &mut Plan) -> Result<Executed> {
        finish::stop_leader(&self.request.stop_leader, self.caller).await;
        let received = match self.first.take() {
            Some(first) => self.journal.receive(FIRST, first).await,
            None => {
                Err(anyhow!("the new state was not saved before its use, as after an interruption"))
            }
        };
        match received {
            Ok(()) => self.compared = finish::compare(&self.journal, self.caller)?,
            Err(why) => {
                self.caller.warn(format_args!("the states can't be compared: {}", as_warning(&why)))
            }
        }
        let Some(old) = &self.sides.from else { return Ok(Executed::Done) };
        let ours = self.sides.ours();
        let successors =
            freeze::peers(ours).await.map_err(|it| refusal(it, "the new server", "-token-file"))?;
        if !finish::remove_old_servers(plan, (old, ours), &successors, self.caller).await? {
            plan.was_split = true;
            return Ok(Executed::Overtaken);
        }
        plan.successors = successors;
        Ok(Executed::Done)
    }

    async fn check_back(&mut self, plan: &mut Plan) -> Result<Executed> {
        let ours = self.sides.ours();
        let failed = |error| refusal(error, "our server", "-token-file");
        if plan.is_in_place {
            let mut added = freeze::peers(ours).await.map_err(failed)?;
            added.retain(|peer| plan.servers.all().all(|it| it.address != peer.address));
            if !added.is_empty() {
                bail!(labeled!(
                    "these servers have replaced none of HashiCorp's, and can't go back in place: {}. Remove them, or name the servers to \
                     go back to with -server",
                    names(&added)
                ));
            }
            if self.hosts.can_run() {
                // A machine that is down can follow later, but no way to any of them would end all writes for nothing.
                let ends = join_all(
                    plan.servers.all().map(|it| self.hosts.run_on(plan, it, Script::Probe)),
                )
                .await;
                let mut errors = Vec::from_iter(ends.into_iter().filter_map(Result::err));
                if 2 * errors.len() > plan.servers.followers.len() {
                    return Err(errors.swap_remove(0));
                }
                errors.iter().for_each(|it| self.caller.warn(as_warning(it)));
            }
        }
        if self.request.servers.is_some() {
            let saved = ours.snapshot_save(&QueryOptions::default()).await.map_err(failed)?;
            self.journal.receive(BACK, saved).await?;
            way_back::inspect(&mut self.journal.read(BACK)?)?;
        }
        let checked = Box::pin(preflight::back(ours, self.release(plan), plan.is_in_place)).await?;
        self.caller.show(&checked.sections);
        if let Some(obstacle) = checked.obstacle(true) {
            self.caller.name_obstacle(obstacle);
            return Ok(Executed::Ended(End::NeedsAttention));
        }
        plan.autopilot = checked.autopilot.map(|it| json!(it));
        Ok(Executed::Done)
    }

    /// Returns the release for which the way back converts the state.
    fn release(&self, plan: &Plan) -> Release {
        // Below Raft protocol 3, the id of a server is its address.
        let lack_ids = plan.servers.all().all(|it| it.id == it.address);
        self.request.release.unwrap_or(if lack_ids { Release::Original } else { Release::Current })
    }

    async fn save_ours(
        &mut self,
        plan: &mut Plan,
        from: Option<&Server>,
        seen: &Observations,
    ) -> Result<()> {
        let saved = match from {
            Some(server) => self.sides.host(server)?.snapshot_save(&stale()).await,
            None => self.sides.ours().snapshot_save(&QueryOptions::default()).await,
        };
        self.journal.receive(BACK, saved.context("Error saving a snapshot")?).await?;
        // Another machine may have made the checks, which have read the rules.
        if let Some(shared) = seen.entry.as_ref().and_then(|it| it.plan.as_ref()) {
            plan.autopilot.clone_from(&shared.autopilot);
        }
        self.convert(self.journal.read(BACK)?, plan)
    }

    /// Converts a snapshot of ours into the directory, and reports what that can't hold.
    pub(crate) fn convert(&self, snapshot: File, plan: &Plan) -> Result<()> {
        let (mut converted, losses) = autopilot::convert(
            snapshot,
            self.release(plan),
            &plan.datacenter,
            rules(plan)?.as_ref(),
        )?;
        losses.iter().for_each(|line| self.caller.say(line));
        let mut file = self.journal.open(CONVERTED)?;
        let copied = file.set_len(0).and_then(|()| io::copy(&mut converted, &mut file));
        copied.map(drop).map_err(|it| self.journal.failed(it))
    }

    /// Lets a server stage its directory. Those whose turn would come next do so at the same time, since writes pause.
    async fn stage(&mut self, plan: &Plan, server: &Server, seen: &Observations) -> Result<()> {
        let is_next = |other: &&Server| match seen.servers.get(&other.id) {
            Some(Seen::Ours { entry, staged_term }) => {
                let term = entry.plan.as_ref().map(|it| it.back_term);
                (entry.phase, term) == (Phase::HandedBack, Some(plan.back_term))
                    && *staged_term != plan.back_term
            }
            _ => false,
        };
        let others = plan.servers.all().filter(|it| *it != server).filter(is_next);
        let mut uploads: Vec<(Client, File)> = Vec::new();
        for server in [server].into_iter().chain(others) {
            uploads.push((self.sides.host(server)?, self.journal.read(CONVERTED)?));
        }
        let voter = |it: &Server| {
            if it.id == it.address {
                it.address.clone()
            } else {
                format!("{}@{}", it.id, it.address)
            }
        };
        let (voters, term) = (&Vec::from_iter(plan.servers.all().map(voter)), plan.back_term);
        let uploads = uploads.into_iter().map(|(client, file)| async move {
            client.takeover_stage(pieces(file), term, voters).await
        });
        let own = join_all(uploads).await.swap_remove(0);
        own.with_context(|| format!("Error staging the state on {}", names([server])))
    }

    /// Writes the converted state as a Raft directory, and says what to do with it.
    pub(crate) fn write(&self, plan: &Plan) -> Result<()> {
        let raft = self.journal.way_back();
        let written = raft_directory::write(
            &raft,
            self.journal.read(CONVERTED)?,
            &voters(plan),
            plan.back_term,
        );
        written.map_err(|it| self.journal.failed(it))?;
        let (release, wait) = match self.release(plan) {
            Release::Current => ("a current Consul", ""),
            Release::Original => ("Consul 0.7.1", WAIT_FOR_FAILURE),
        };
        self.caller.say(format_args!(
            "Wrote {} for {release}. For each of {}, keep it stopped, and replace 'raft' in its data directory with a copy, owned by its user.\n\
             Now kill all of our servers, and keep them from restarting. {wait}Start the old servers, with a client in retry_join.",
            raft.display(),
            names(plan.servers.all())
        ));
        Ok(())
    }

    /// Removes what must not be used after the end.
    async fn tidy(&self, standing: &Situation, plan: &Plan) -> Result<()> {
        match standing {
            Situation::CalledOff => self.journal.discard_way_back()?,
            // A host has one still if its program was never replaced.
            Situation::Back if self.hosts.can_run() => {
                let servers = Vec::from_iter(plan.servers.all().cloned());
                if let Err(error) = self.hosts.run(plan, &servers, Script::RemoveTicket).await {
                    self.caller.warn(format_args!(
                        "{} may be left in a data directory: {}",
                        Ticket::FILE,
                        as_warning(&error)
                    ));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

fn voters(plan: &Plan) -> Vec<Voter> {
    let voter = |it: &Server| Voter {
        id: it.id.clone(),
        name: it.name.clone(),
        address: it.address.clone(),
    };
    let mut voters = Vec::from_iter(plan.servers.all().map(voter));
    // The tickets of one takeover must agree, also if the leader changes in between.
    voters.sort_by(|a, b| a.id.cmp(&b.id));
    voters
}

fn rules(plan: &Plan) -> Result<Option<AutopilotConfiguration>> {
    let rules = plan.autopilot.clone().map(serde_json::from_value).transpose();
    rules.context("Error reading the rules of autopilot in the plan")
}
