//! Keeps one history in a datacenter after a recovery or a rebuild; `docs/internals/generations.md` has the design.
//!
//! Each of those starts a generation (`lineage.rs`). A server whose gossip tag names another one is asked for a statement
//! (`statement.rs`). The older side gives up its history if its record of outages (`outages.rs`) shows that it had no majority
//! when the newer one began (`judge.rs`). `duty.rs` runs all this, and `record.rs` has the files.

pub(crate) mod duty;
mod judge;
mod lineage;
mod outages;
pub(crate) mod record;
pub(crate) mod statement;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use consensus::{Consensus, FenceCause};
use gossip::{Gossip, Member, Status};
use locks::Mutex;
use model::Error;
use model::member_tags::{FORMER_SIZE, MemberTags};
use protocol::{GenerationId, GenerationTag};
use rpc::ServerError;
use tokio::sync::Notify;

use self::judge::Heard;
use self::lineage::Generation;
use self::record::{Files, Record};
use self::statement::Statement;
use crate::leadership::LeaderTracker;
use crate::local::LocalServer;
use crate::local::directory::{self, ServerInfo};

/// The most statements of other servers that are kept.
const HEARD_MAX: usize = 128;

/// This server's generation, and what it knows of the others.
pub(crate) struct Generations {
    pub(crate) files: Files,
    record: Mutex<Record>,
    /// The last request and the last response of each server in each generation, oldest first.
    heard: Mutex<VecDeque<Heard>>,
    /// Whether requests are refused, because a newer generation has replaced this one or probably has.
    is_held: AtomicBool,
    /// Whether this server has started with a log, whose cluster is then of unknown age.
    had_log: bool,
    /// Wakes the task that saves the record.
    changed: Notify,
    /// Orders the writes of the record.
    saved: tokio::sync::Mutex<Vec<u8>>,
}

/// Why a generation can't be kept.
#[derive(Debug, thiserror::Error)]
pub enum KeepError {
    /// The server has another one.
    #[error("this server has generation {0}; run the command on a server of the one to keep")]
    Other(GenerationId),
    /// The server has none yet.
    #[error("this server has no generation yet; run the command on the leader of the one to keep")]
    None,
    /// The server's cluster can't take over.
    #[error("this server has no leader; start or recover its cluster first")]
    NoLeader,
    /// The choice is in force, but a restart may forget it.
    #[error("cannot save the choice in raft/{file}: {0}", file = record::FILE)]
    Disk(#[from] std::io::Error),
}

impl Generations {
    /// Reads the files of a server whose log has just been opened.
    pub(crate) fn load(files: Files, consensus: &Consensus, now_ms: u64) -> Self {
        let mut record = files.read();
        let has_log = consensus.status().last_log_index > 0;
        if record.is_fenced && !has_log {
            record =
                Record { is_fenced: true, former_size: record.former_size, ..Record::default() };
        } else {
            record.is_fenced = false;
            record.outages.start(files.read_contact().max(consensus.contact_at_start()), now_ms);
        }
        if let Some(generation) = &mut record.generation {
            generation.stamp(now_ms);
        }
        Self {
            files,
            record: Mutex::new(record),
            heard: Mutex::default(),
            is_held: AtomicBool::new(false),
            had_log: has_log,
            changed: Notify::new(),
            saved: tokio::sync::Mutex::default(),
        }
    }

    /// Whether this server has given up a history, so that it must join a cluster and not found one.
    pub(crate) fn was_fenced(&self) -> bool {
        self.record.lock().is_fenced
    }

    fn current(&self) -> Option<Generation> {
        self.record.lock().generation.clone()
    }

    /// Returns the id of this server's generation, if it has one.
    pub(crate) fn id(&self) -> Option<GenerationId> {
        self.record.lock().generation.as_ref().map(|it| it.id)
    }

    /// Returns the id and the rank of this server's generation, if it has one.
    pub(crate) fn ranked(&self) -> Option<GenerationTag> {
        self.record.lock().generation.as_ref().map(Generation::tag)
    }

    /// Returns the value of this server's tag.
    fn tag(&self) -> String {
        self.ranked().map_or_else(|| GenerationTag::NONE.to_owned(), |tag| tag.to_string())
    }

    pub(crate) fn publish(&self, gossip: &Gossip) {
        gossip.pin_tag(GenerationTag::NAME, Some(&self.tag()));
        let former_size = self.record.lock().former_size;
        let tag = (former_size > 0).then(|| former_size.to_string());
        gossip.pin_tag(FORMER_SIZE, tag.as_deref());
    }

    /// Returns the number of members before the recovery that has started this server's generation; 0 without one.
    pub(crate) fn size_before_recovery(&self) -> usize {
        self.record.lock().generation.as_ref().map_or(0, Generation::size_before_recovery)
    }

    /// Merges what this server has learned or decided into its generation, and publishes the result.
    fn adopt(&self, learned: Generation, gossip: &Gossip) {
        let mut record = self.record.lock();
        let merged = record.generation.clone().into_iter().fold(learned, Generation::merge);
        if record.generation.as_ref() == Some(&merged) {
            return;
        }
        (record.generation, record.is_fenced) = (Some(merged), false);
        drop(record);
        self.changed.notify_one();
        self.publish(gossip);
    }

    /// Writes the record if it has changed.
    async fn save(&self) -> std::io::Result<()> {
        let mut saved = self.saved.lock().await;
        let content = self.record.lock().encode();
        if *saved != content {
            self.files.write(&content).await?;
            *saved = content;
        }
        Ok(())
    }

    /// Stops this server, which gives up its history at its next start.
    pub(crate) async fn fence(&self, consensus: &Consensus, cause: FenceCause) {
        self.is_held.store(true, Ordering::Relaxed);
        let former_size = consensus.status().voters.len().max(self.size_before_recovery());
        {
            let mut record = self.record.lock();
            (record.is_fenced, record.former_size) = (true, former_size);
        }
        if let Err(error) = self.save().await {
            tracing::warn!("cannot record that this server's generation has ended: {error}");
        }
        consensus.fence(cause);
    }

    fn hear(&self, new: Heard) {
        let mut heard = self.heard.lock();
        let source = |it: &Heard| (it.statement.id, it.statement.generation_id(), it.is_response);
        heard.retain(|it| source(it) != source(&new));
        if heard.len() == HEARD_MAX {
            heard.pop_front();
        }
        heard.push_back(new);
    }

    /// Fails while this server's state is that of a generation that has been replaced.
    pub(crate) fn check(&self) -> Result<(), ServerError> {
        if !self.is_held.load(Ordering::Relaxed) {
            return Ok(());
        }
        let reason = "this server's data is from before a recovery or a rebuild of its cluster";
        Err(ServerError::Failed(Error::Unavailable(reason.to_owned())))
    }

    /// Returns the generation of another server, if both have one and they differ.
    pub(crate) fn other_of(&self, gossip: &Gossip, name: &str) -> Option<GenerationId> {
        let theirs = tag_of(&gossip.member(name)?)?.id;
        self.id().filter(|mine| *mine != theirs).map(|_| theirs)
    }
}

fn tag_of(member: &Member) -> Option<GenerationTag> {
    GenerationTag::parse(member.tags.get(GenerationTag::NAME)?)
}

/// Returns the generations of the alive servers of a datacenter, each with the names of its servers.
pub fn generations_in(gossip: &Gossip, datacenter: &str) -> BTreeMap<GenerationId, Vec<String>> {
    let mut generations = BTreeMap::<_, Vec<_>>::new();
    for (server, tag) in alive_with_tags(gossip, datacenter) {
        generations.entry(tag.id).or_default().push(server.name);
    }
    generations
}

fn alive_with_tags(gossip: &Gossip, datacenter: &str) -> Vec<(ServerInfo, GenerationTag)> {
    let members = directory::server_members(gossip);
    let alive = members
        .iter()
        .filter(|it| it.status == Status::Alive && MemberTags::parse(&it.tags).is_in(datacenter));
    alive.filter_map(|it| Some((ServerInfo::from_member(it)?, tag_of(it)?))).collect()
}

/// Answers another server's request for this one's statement, and keeps the statement that came with it.
pub(crate) fn answer(
    local: &LocalServer,
    leadership: &LeaderTracker,
    generations: &Generations,
    request: &[u8],
) -> Bytes {
    if let Some(theirs) = Statement::decode(request) {
        // A generation that has proved its outage is remembered, so that its last servers need no majority to confirm it.
        if let Some(mut mine) = generations.current()
            && theirs.yields_to == Some(mine.id)
            && let Some((yielding, gossip)) = theirs.generation_id().zip(local.gossip.as_ref())
        {
            lineage::remember(&mut mine.replaces, yielding);
            generations.adopt(mine, gossip);
        }
        generations.hear(Heard::request(theirs, local.clock.now_ms()));
    }
    Statement::of(local, leadership, generations).encode()
}

/// Decodes two statements and judges each by the other; for fuzzing.
#[doc(hidden)]
pub fn judge_statements(one: &[u8], other: &[u8]) {
    let (Some(me), Some(statement)) = (Statement::decode(one), Statement::decode(other)) else {
        return;
    };
    judge::relation(&me, &statement, false);
    let heard = Heard::request(statement, me.now_ms);
    judge::evidence(&me, &heard, [&heard].into_iter());
}

/// Makes this server's generation replace all others that it sees, and returns the names of their servers.
pub(crate) async fn keep(
    local: &LocalServer,
    leadership: &LeaderTracker,
    generations: &Generations,
    id: GenerationId,
) -> Result<Vec<String>, KeepError> {
    let (Some(mut generation), Some(gossip)) = (generations.current(), &local.gossip) else {
        return Err(KeepError::None);
    };
    if generation.id != id {
        return Err(KeepError::Other(generation.id));
    }
    if !leadership.knows_leader() {
        return Err(KeepError::NoLeader);
    }
    let mut rivals = alive_with_tags(gossip, &local.config.datacenter);
    rivals.retain(|(_, tag)| tag.id != id);
    generation.prevail(rivals.iter().map(|(_, tag)| *tag), local.clock.now_ms());
    generations.adopt(generation, gossip);
    generations.save().await?;
    let names = Vec::from_iter(rivals.into_iter().map(|(server, _)| server.name));
    tracing::warn!("an operator keeps generation {id}; servers of other ones: {names:?}");
    Ok(names)
}
