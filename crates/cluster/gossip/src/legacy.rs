//! The format of releases 0.0.0 to 0.3.2, which runs beside Serf while a pool has such an agent.
//!
//! When those releases need no support any more, delete this module, the crate `foca`, and what then fails to compile in `engines.rs`.
//! `docs/internals/gossip-legacy.md` has the format and the rules.

mod exchange;
mod fields;
mod identity;
mod item;
mod packet;
mod pool;
mod published;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::Instant;

pub(crate) use self::packet::MAGIC;
pub use self::packet::{RequestFilter, decode_content, decode_packet, decode_stream};
pub(crate) use self::pool::Purpose;
use self::pool::{Output as PoolOutput, Pool, RequestAction, ResponseOutcome};
use crate::config::Config;
use crate::event::UserEvent;
use crate::handle::KeyOperation;
use crate::id::Id;
use crate::keys::KeyResponse;
use crate::member::JoinFilter;
use crate::member_file::Clocks;
use crate::output::{self, Output, Requester};
use crate::published::{Profile, PublishedMember};
use crate::serf::Join;
use crate::serf::tags::OURS;

/// The tag in Serf's format of a member that knows a released agent. Others then join it in this format.
pub(crate) const KNOWS_RELEASED: &str = "_legacy";

/// The name of the event that reaps the member in its payload, if that has left. Releases before 0.2.0 only pass it on.
pub(crate) const PRUNE: &str = "_prune";

/// How long the engine goes on after the last released agent is gone, so that all members learn of that.
const LINGER: Duration = Duration::from_secs(10);

/// How long it then only answers, before it forgets its members.
const REST: Duration = Duration::from_secs(60);

/// The first key in the envelope of a user event, as HashiCorp's agents and as released ones write it.
const EVENT_ID_KEYS: [&[u8]; 2] = [b"\xa2ID", b"\xa2id"];

/// Returns the size of a member's tags in this format.
pub(crate) fn tags_size(tags: &BTreeMap<String, String>) -> usize {
    item::tags_size(&marked(tags.clone()))
}

fn marked(mut tags: BTreeMap<String, String>) -> BTreeMap<String, String> {
    tags.insert(OURS.to_owned(), String::new());
    tags
}

fn rename_key(payload: Bytes, [from, to]: [&[u8]; 2]) -> Bytes {
    match payload.split_first().and_then(|(map, rest)| Some((*map, rest.strip_prefix(from)?))) {
        Some((map @ 0x80..=0x8f, rest)) => [&[map], to, rest].concat().into(),
        _ => payload,
    }
}

/// A member in this format.
#[derive(Debug)]
pub(crate) struct Known {
    pub(crate) member: PublishedMember,
    /// Whether it speaks only this format.
    pub(crate) is_released: bool,
}

/// The engine, with the outputs of the other one.
pub(crate) struct Engine {
    config: Config,
    join_filter: Option<JoinFilter>,
    pool: Pool,
    members: BTreeMap<Id, Known>,
    /// When it stops to probe and to gossip; `None` while it is needed.
    runs_until: Option<Instant>,
    is_running: bool,
    /// Whether this member has left while the engine didn't run.
    has_left: bool,
    joins: BTreeMap<u64, Join>,
    join_count: u64,
    outputs: Vec<Output>,
}

impl Engine {
    pub(crate) fn new(mut config: Config, now: Instant) -> Self {
        if !config.is_released {
            config.tags = marked(config.tags);
        }
        // Both engines draw nonces.
        config.seed = !config.seed;
        Self {
            join_filter: None,
            pool: Pool::new(config.clone(), config.advertise, now),
            members: BTreeMap::new(),
            runs_until: Some(now).filter(|_| !config.is_released),
            is_running: config.is_released,
            has_left: false,
            joins: BTreeMap::new(),
            join_count: 0,
            outputs: Vec::new(),
            config,
        }
    }

    pub(crate) fn request_filter(&self) -> RequestFilter {
        self.pool.request_filter()
    }

    pub(crate) fn restore(&mut self, clocks: Clocks) {
        self.pool.restore(
            exchange::Clocks {
                member: clocks.members,
                event: clocks.events,
                query: clocks.queries,
            },
            None,
        );
    }

    pub(crate) const fn clocks(&self) -> Clocks {
        let clocks = self.pool.clocks();
        Clocks { members: clocks.member, events: clocks.event, queries: clocks.query }
    }

    /// Returns the numbers of rejected packets: those of other pools, and unreadable ones.
    pub(crate) fn rejected(&self) -> (u64, u64) {
        let stats = self.pool.stats();
        (stats.foreign_packets, stats.unreadable_packets)
    }

    pub(crate) fn get(&self, id: Id) -> Option<&Known> {
        self.members.get(&id)
    }

    pub(crate) fn ids(&self) -> BTreeSet<Id> {
        self.members.keys().copied().collect()
    }

    pub(crate) const fn is_running(&self) -> bool {
        self.is_running
    }

    pub(crate) fn set_needed(&mut self, now: Instant, is_needed: bool) {
        self.runs_until = Some(now + LINGER).filter(|_| !is_needed && !self.config.is_released);
        self.is_running = true;
    }

    pub(crate) fn set_join_filter(&mut self, filter: Option<JoinFilter>) {
        self.join_filter = filter;
        self.pool.set_join_filter(filter);
    }

    pub(crate) fn set_tags(&mut self, tags: BTreeMap<String, String>) {
        self.config.tags = if self.config.is_released { tags } else { marked(tags) };
        self.pool.set_tags(self.config.tags.clone());
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.is_running.then(|| self.pool.next_deadline()).flatten()
    }

    pub(crate) fn on_wake(&mut self, now: Instant) {
        if self.is_running {
            self.pool.on_wake(now);
        }
    }

    pub(crate) fn tick(&mut self, now: Instant) {
        self.is_running &= self.runs_until.is_none_or(|end| now < end) || self.pool.is_leaving();
        if self.is_running {
            self.pool.tick(now);
        } else if !self.members.is_empty()
            && self.joins.is_empty()
            && self.runs_until.is_some_and(|end| now >= end + REST)
        {
            self.forget(now);
        }
    }

    /// Starts afresh. Without probes its members would stay alive for ever, and be named to the next released agent.
    fn forget(&mut self, now: Instant) {
        let clocks = self.clocks();
        self.config.seed = self.config.seed.wrapping_add(1);
        self.pool = Pool::new(self.config.clone(), self.config.advertise, now);
        self.pool.set_join_filter(self.join_filter);
        self.restore(clocks);
        self.runs_until = Some(now);
        self.outputs.extend(
            std::mem::take(&mut self.members).into_keys().map(|id| Output::Member(id, None)),
        );
    }

    pub(crate) fn handle_datagram(&mut self, now: Instant, from: SocketAddr, bytes: &Bytes) {
        if !self.has_left {
            self.pool.handle_datagram(now, from, bytes);
        }
    }

    pub(crate) fn handle_request(
        &mut self,
        now: Instant,
        from: SocketAddr,
        bytes: &Bytes,
        reply: oneshot::Sender<Bytes>,
    ) {
        if self.has_left {
            return;
        }
        let action = self.pool.handle_request(now, from, bytes);
        self.collect();
        match action {
            RequestAction::Respond(bytes) => self.outputs.push(Output::Respond(reply, bytes)),
            RequestAction::ChangeKeys(change) => {
                self.outputs.push(Output::ChangeKeys(change, Requester::Legacy(reply)))
            }
            RequestAction::Ignore => {}
        }
    }

    pub(crate) fn handle_response(
        &mut self,
        now: Instant,
        to: SocketAddr,
        purpose: Purpose,
        result: io::Result<Bytes>,
    ) {
        let outcome = self.pool.handle_response(now, to, purpose, result);
        self.collect();
        self.outputs.extend(match outcome {
            ResponseOutcome::Done => None,
            ResponseOutcome::Joined { caller, result } => {
                self.joins.remove(&caller).map(|join| Output::Joined(join, result))
            }
            ResponseOutcome::Keys { caller, name, response } => {
                Some(Output::KeyResponse { caller, name, response })
            }
        });
    }

    pub(crate) fn join(&mut self, now: Instant, join: Join) {
        self.has_left = false;
        self.join_count += 1;
        self.joins.insert(self.join_count, join);
        self.pool.join(now, join.to, self.join_count, join.replay_events);
    }

    /// Takes note that this member has returned to its pool in the other format.
    pub(crate) fn reopen(&mut self, now: Instant) {
        self.has_left = false;
        if self.pool.has_left() {
            self.pool.return_to_pool(now);
        }
    }

    pub(crate) fn leave(&mut self, now: Instant) {
        if self.is_running {
            self.pool.leave(now);
        } else {
            self.has_left = true;
        }
    }

    pub(crate) fn is_leaving(&self) -> bool {
        self.pool.is_leaving()
    }

    pub(crate) fn force_leave(&mut self, now: Instant, name: &str, prune: bool) {
        if self.is_running {
            self.pool.force_leave(now, name);
            if prune {
                self.pool.user_event(
                    PRUNE.to_owned(),
                    Bytes::copy_from_slice(name.as_bytes()),
                    false,
                );
            }
        }
    }

    pub(crate) fn user_event(&mut self, name: String, payload: Bytes, coalesce: bool) {
        self.pool.user_event(name, rename_key(payload, EVENT_ID_KEYS), coalesce);
    }

    pub(crate) fn request_key_operation(&mut self, id: Id, operation: &KeyOperation, caller: u64) {
        self.pool.request_key_operation(id, operation, caller);
    }

    pub(crate) fn respond_with_keys(
        &mut self,
        reply: oneshot::Sender<Bytes>,
        response: KeyResponse,
    ) {
        self.outputs.push(Output::Respond(reply, self.pool.key_response(response)));
    }

    pub(crate) fn ping(&mut self, id: Id, reply: oneshot::Sender<()>) {
        self.pool.ping(id, reply);
    }

    /// Takes the outputs since the last call.
    pub(crate) fn outputs(&mut self) -> Vec<Output> {
        self.collect();
        std::mem::take(&mut self.outputs)
    }

    pub(crate) fn has_outputs(&mut self) -> bool {
        self.collect();
        !self.outputs.is_empty()
    }

    /// Translates the outputs of the pool.
    fn collect(&mut self) {
        for output in self.pool.outputs() {
            self.outputs.push(match output {
                PoolOutput::Send { to, bytes } => Output::Send { to, bytes },
                PoolOutput::Exchange { to, request, purpose } => {
                    Output::Exchange { to, request, purpose: output::Purpose::Legacy(purpose) }
                }
                PoolOutput::Event(event) => {
                    let [current, released] = EVENT_ID_KEYS;
                    Output::Event(UserEvent {
                        payload: rename_key(event.payload, [released, current]),
                        ..event
                    })
                }
                PoolOutput::PublishMember(id, shown) if id != self.pool.local_id() => {
                    let crate::Member {
                        name,
                        address,
                        mut tags,
                        status,
                        since,
                        protocol,
                        delegate,
                        is_hashicorp,
                    } = shown.member();
                    let is_released = tags.remove(OURS).is_none() || self.config.is_released;
                    let record = Arc::new(Profile { name, tags, protocol, delegate, is_hashicorp });
                    let member = PublishedMember { record, address, status, since };
                    self.members.insert(id, Known { member: member.clone(), is_released });
                    Output::Member(id, Some(member))
                }
                PoolOutput::RemoveMember(id) => {
                    self.members.remove(&id);
                    Output::Member(id, None)
                }
                PoolOutput::PublishCoordinate(id, coordinate) => Output::Coordinate(id, coordinate),
                PoolOutput::NameConflict(conflict) => Output::NameConflict(conflict),
                PoolOutput::PublishMember(..) => continue,
            });
        }
    }
}
