//! The background work for generations: recording outages, exchanging statements, fencing, and the alarm.

use std::sync::atomic::Ordering;
use std::time::Duration;

use consensus::{FenceCause, NodeId, Peer};
use futures::future::join_all;
use gossip::{Gossip, Member, Status};
use protocol::{GenerationId, GenerationTag};
use scheduler::grid;
use tokio::time::Instant;

use super::judge::{self, Evidence, Heard, Relation};
use super::lineage::{self, Cause, Generation};
use super::statement::{self, Statement};
use super::{Generations, generations_in};
use crate::leadership::LeaderTracker;
use crate::local::LocalServer;
use crate::local::addresses::server_changed;
use crate::local::directory::{self, ServerInfo};

/// The interval of observations, and of exchanges with servers of other generations.
const INTERVAL: Duration = Duration::from_secs(1);

/// A longer time between two observations means that the process was paused.
const PAUSE_MIN: Duration = Duration::from_secs(3);

/// The interval at which the last contact is written. After a crash, an outage seems to begin up to that much earlier.
const CONTACT_INTERVAL: Duration = Duration::from_secs(2);

/// How long two generations are alive before the alarm. Gossip needs some seconds to notice that a fenced server has stopped.
const ALARM_DELAY: Duration = Duration::from_secs(15);

/// The interval at which the alarm is repeated.
const ALARM_INTERVAL: Duration = Duration::from_secs(600);

/// Never returns. The parts run side by side, so that a slow disk or peer is not recorded as a pause.
pub(crate) async fn run(
    local: &LocalServer,
    leadership: &LeaderTracker,
    generations: &Generations,
) {
    let Some(gossip) = &local.gossip else { return std::future::pending().await };
    let duty = Duty { local, leadership, generations, gossip };
    tokio::join!(biased; duty.observe(), duty.save(), duty.exchange(), duty.raise_alarms());
}

struct Duty<'a> {
    local: &'a LocalServer,
    leadership: &'a LeaderTracker,
    generations: &'a Generations,
    gossip: &'a Gossip,
}

impl Duty<'_> {
    async fn observe(&self) {
        loop {
            let before = Instant::now();
            grid::sleep(INTERVAL).await;
            // By the monotonic clock, since a step of the wall clock is no outage.
            if before.elapsed() >= PAUSE_MIN {
                let now_ms = self.local.clock.now_ms();
                self.generations.record.lock().outages.was_down_until(now_ms);
            } else {
                self.record_contact();
                self.forget_former_size();
            }
        }
    }

    /// Makes a fenced server an ordinary one once it votes in its new cluster.
    fn forget_former_size(&self) {
        let (local, generations) = (self.local, self.generations);
        let has_returned = {
            let record = generations.record.lock();
            record.former_size > 0 && !record.is_fenced
        };
        // A server that catches up passes the configurations from before a recovery, in which it voted.
        if !has_returned || !local.has_state() {
            return;
        }
        if local.consensus.status().voters.iter().any(|peer| peer.id == local.consensus.id()) {
            generations.record.lock().former_size = 0;
            generations.changed.notify_one();
            generations.publish(self.gossip);
        }
    }

    fn record_contact(&self) {
        let Self { local, leadership, .. } = *self;
        let Some(ago) = local.consensus.last_contact().filter(|_| leadership.knows_leader()) else {
            return;
        };
        let ago_ms = u64::try_from(ago.as_millis()).unwrap_or(u64::MAX);
        let at_ms = local.clock.now_ms().saturating_sub(ago_ms);
        let mut record = self.generations.record.lock();
        record.outages.contact(at_ms);
        record.led = record.generation.as_ref().map(|it| it.id);
    }

    async fn save(&self) {
        let generations = self.generations;
        let (mut written, mut has_warned) = (0, false);
        loop {
            let contact = generations.record.lock().outages.last_contact;
            // The record comes first: it has the outage that the newer contact has ended.
            let mut saved = generations.save().await;
            if saved.is_ok() && std::mem::replace(&mut written, contact) != contact {
                saved = generations.files.write_contact(contact).await;
            }
            if let (Err(error), false) =
                (&saved, std::mem::replace(&mut has_warned, saved.is_err()))
            {
                tracing::warn!("cannot save this server's generation: {error}; retrying");
            }
            tokio::select! {
                biased;
                () = generations.changed.notified() => {}
                () = grid::sleep(CONTACT_INTERVAL) => {}
            }
        }
    }

    async fn exchange(&self) {
        let (mut events, mut leadership) =
            (self.gossip.subscribe(), self.local.consensus.leadership());
        loop {
            if let Some(cause) = Box::pin(self.compare()).await {
                return self.generations.fence(&self.local.consensus, cause).await;
            }
            tokio::select! {
                biased;
                () = server_changed(&mut events) => {}
                Ok(()) = leadership.changed() => self.record_contact(),
                () = grid::sleep(INTERVAL) => {}
            }
        }
    }

    fn statement(&self) -> Statement {
        Statement::of(self.local, self.leadership, self.generations)
    }

    /// Exchanges statements with these servers.
    async fn ask(&self, peers: Vec<Peer>, own: &Statement) {
        let local = self.local;
        let asking = peers.into_iter().map(async |peer| {
            let asked = Instant::now();
            if let Some(theirs) = statement::ask(&*local.transport, peer, Some(own)).await {
                let heard = Heard::response(theirs, local.clock.now_ms(), asked.elapsed());
                self.generations.hear(heard);
            }
        });
        join_all(asking).await;
    }

    /// Returns the alive servers whose tag differs from this one's, and the one that has refused it. Usually there is none.
    fn strangers(&self, refused_by: Option<NodeId>) -> Vec<Peer> {
        let (local, own) = (self.local, self.generations.tag());
        // A server that has revoked this one gives it no proof. The connection of the log verifies its certificate too.
        let members = directory::claimed_server_members(self.gossip);
        let is_stranger = |member: &&Member| {
            let Some(server) = ServerInfo::<&str>::parse(member) else { return false };
            let differs = member.tags.get(GenerationTag::NAME).is_some_and(|tag| *tag != own);
            member.status == Status::Alive
                && server.name != local.config.node_name
                && server.datacenter == local.config.datacenter
                && (differs || (server.id.is_some() && server.id == refused_by))
        };
        let strangers = members.iter().filter(is_stranger);
        let mut peers =
            Vec::from_iter(strangers.filter_map(|it| ServerInfo::from_member(it)?.peer()));
        if let Some(id) = refused_by.filter(|id| peers.iter().all(|peer| peer.id != *id)) {
            peers.extend(local.peers().into_iter().find(|peer| peer.id == id));
        }
        peers
    }

    /// Runs one pass. Returns the cause if this server must give up its history.
    async fn compare(&self) -> Option<FenceCause> {
        let generations = self.generations;
        let refused_by = self.local.consensus.take_recovery_witness();
        let strangers = self.strangers(refused_by);
        if !strangers.is_empty() {
            self.ask(strangers, &self.statement()).await;
        }
        let news = Vec::from_iter(
            generations
                .heard
                .lock()
                .iter_mut()
                .filter_map(|it| std::mem::take(&mut it.is_new).then(|| it.clone())),
        );
        let mut successors = Vec::new();
        for heard in &news {
            let (me, other) = (self.statement(), &heard.statement);
            match judge::relation(&me, other, refused_by == Some(other.id)) {
                Relation::Shared => {
                    heard
                        .generation()
                        .into_iter()
                        .for_each(|it| generations.adopt(it, self.gossip));
                }
                Relation::Fences(cause) => return Some(cause),
                Relation::Succeeds(cause) if !self.has_outlived(other) => {
                    successors.push((heard, cause));
                }
                Relation::Succeeds(_) | Relation::Apart => {}
            }
        }
        if self.leadership.knows_leader() {
            generations.is_held.store(false, Ordering::Relaxed);
            self.found(&news);
        }
        let (newer, cause) = successors.into_iter().min_by_key(|(it, _)| it.delay_ms)?;
        self.weigh(newer, cause).await
    }

    fn has_outlived(&self, other: &Statement) -> bool {
        let record = self.generations.record.lock();
        other.generation_id().is_some_and(|id| record.outlived.contains(&id))
    }

    /// Gives a leader's cluster its first generation, unless a member that may follow this leader has one.
    fn found(&self, news: &[Heard]) {
        let local = self.local;
        if !self.leadership.is_elected() || self.generations.current().is_some() {
            return;
        }
        let has_other_leader =
            |id| news.iter().any(|it| it.statement.id == id && it.statement.leader.is_some());
        let peers = local.peers();
        let may_follow = |id| peers.iter().any(|peer| peer.id == id) && !has_other_leader(id);
        let tagged = super::alive_with_tags(self.gossip, &local.config.datacenter);
        if !tagged.iter().any(|(server, _)| server.id.is_some_and(may_follow)) {
            let began_ms = if self.generations.had_log { 0 } else { local.clock.now_ms() };
            self.generations
                .adopt(Generation::founded(local.consensus.id(), began_ms), self.gossip);
        }
    }

    /// Asks the voters about the beginning of a newer generation. Returns `cause` if this server must give up its history.
    async fn weigh(&self, newer: &Heard, cause: FenceCause) -> Option<FenceCause> {
        let generations = self.generations;
        let theirs = newer.statement.generation.as_ref()?;
        self.record_contact();
        let me = self.statement();
        self.ask(self.local.peers(), &me).await;
        let heard = generations.heard.lock().clone();
        match judge::evidence(&me, newer, heard.iter()) {
            Evidence::MajorityDown if theirs.cause == Cause::Rebuild => {
                generations.is_held.store(true, Ordering::Relaxed);
                self.announce_yield(theirs.id).await;
                Some(cause)
            }
            Evidence::MajorityDown => Some(cause),
            Evidence::Unconfirmed if me.leader.is_some() => None,
            // The operator has declared the others lost, on a server of this very cluster.
            Evidence::Unconfirmed if cause == FenceCause::Recovered => Some(cause),
            Evidence::Unconfirmed => {
                if !generations.is_held.swap(true, Ordering::Relaxed) {
                    tracing::error!(
                        "generation {} was rebuilt while this server had no leader; requests are refused until more servers of this one tell whether they were up",
                        theirs.id
                    );
                }
                None
            }
            Evidence::MajorityUp => {
                tracing::warn!(
                    "generation {} began while this cluster was up, as a copy of it would; this server keeps its history",
                    theirs.id
                );
                generations.is_held.store(false, Ordering::Relaxed);
                lineage::remember(&mut generations.record.lock().outlived, theirs.id);
                generations.changed.notify_one();
                None
            }
            Evidence::NoRecord | Evidence::Inexact => None,
        }
    }

    async fn announce_yield(&self, to: GenerationId) {
        let tagged = super::alive_with_tags(self.gossip, &self.local.config.datacenter);
        let servers = tagged.iter().filter(|(_, tag)| tag.id == to);
        let own = Statement { yields_to: Some(to), ..self.statement() };
        let peers = servers.filter_map(|(server, _)| server.peer()).chain(self.local.peers());
        self.ask(peers.collect(), &own).await;
    }

    async fn raise_alarms(&self) {
        let mut due = None;
        loop {
            grid::sleep(ALARM_DELAY / 3).await;
            let generations = generations_in(self.gossip, &self.local.config.datacenter);
            if generations.len() < 2 {
                due = None;
            } else if Instant::now() >= *due.get_or_insert(Instant::now() + ALARM_DELAY) {
                due = Some(Instant::now() + ALARM_INTERVAL);
                let sides = generations.iter().map(|(id, it)| format!("{id} ({})", it.join(", ")));
                tracing::error!(
                    "this datacenter has servers of several generations, whose histories differ: {}; stop those that don't belong here, or run `consul operator keep-generation ID` on a server of the one to keep",
                    Vec::from_iter(sides).join(" and ")
                );
            }
        }
    }
}
