//! What the crate `bootstrap` needs of a running server.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use authority::join_token;
use backup::Fingerprint;
use backup::history::Latest;
use backup::stores::Store;
use bootstrap::{
    Generation, Log, Machine, Policy, Promise, Question, Report, Surroundings, Survey,
};
use bytes::Bytes;
use config::Settings;
use consensus::{Peer, Transport};
use futures::future::{BoxFuture, LocalBoxFuture, join_all};
use gossip::{Gossip, Status};
use identity::now_ms;
use locks::Mutex;
use model::Index;
use model::history::{RecordId, Timeline, TimelineEnd};
use model::member_tags::{MemberTags, ROLE, SERVER};
use protocol::ServerCall;
use server::{Server, TrustTable, View};
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use uuid::Uuid;

use crate::commanded::configured_stores;
use crate::meeting::{self, ANSWER_TIMEOUT, MESSAGE_MAX, Meetings};
use crate::promise_file::PromiseFile;

/// What a recovery needs to know of a state. It keeps none of the state's keys in memory.
#[derive(Debug, Clone, Default)]
pub(super) struct Summary {
    index: Index,
    /// Its timeline and its last record, if it has history.
    history: Option<(Timeline, RecordId)>,
    /// The ends of the timelines that it continues.
    ends: Vec<TimelineEnd>,
    /// The last records, which may not be committed.
    tail: Vec<RecordId>,
    trust: TrustTable,
    pub(super) backup: model::backup::Settings,
}

impl Summary {
    fn of(view: &View, tail: Vec<RecordId>) -> Self {
        Self {
            index: view.index(),
            history: view
                .history()
                .map(|history| (Timeline::clone(&history.timeline), history.last)),
            ends: view.timeline_ends().unwrap_or_default(),
            tail,
            trust: view.trust().clone(),
            backup: view.backup().map(|settings| (**settings).clone()).unwrap_or_default(),
        }
    }

    /// Returns whether it has all writes of the stores. The error says that each side has some that the other lacks.
    fn has_all(&self, latest: &Latest, index: Index) -> Result<bool, String> {
        let (Latest::Timeline(head), Some((timeline, last))) = (latest, &self.history) else {
            return Ok(index <= self.index);
        };
        let is_reached = head.is_reached_by(timeline, *last, &self.tail);
        // A rebuild raises the index, so a higher one doesn't show that it has the writes of another timeline.
        let continues =
            |end: &TimelineEnd| end.timeline == head.timeline && end.index >= head.last.index;
        if is_reached && head.timeline != timeline.id && !self.ends.iter().any(continues) {
            return Err("its history doesn't continue that of the stores".to_owned());
        }
        Ok(is_reached)
    }

    pub(super) fn stores(&self) -> Vec<String> {
        self.backup.stores.iter().map(|store| self.backup.url(store)).collect()
    }
}

/// A running server.
pub(super) struct Survivor {
    pub(super) settings: Arc<Settings>,
    pub(super) server: Arc<Server>,
    promise: PromiseFile,
    blank: Report,
    /// The id of the lasting token in the settings.
    token_id: Mutex<Option<Uuid>>,
    /// The state after the whole log, with the term and the index at which that has ended.
    replayed: Mutex<Option<((u64, u64), Summary)>>,
}

impl Survivor {
    pub(super) fn new(settings: Arc<Settings>, server: Arc<Server>, promise: PromiseFile) -> Self {
        let blank = meeting::blank_report(&settings);
        Self {
            settings,
            server,
            promise,
            blank,
            token_id: Mutex::default(),
            replayed: Mutex::default(),
        }
    }

    /// Returns the most that is known of the state at the end of the log.
    pub(super) fn summary(&self) -> Summary {
        let position = self.position();
        let replayed = self.replayed.lock().clone().filter(|(at, _)| *at == position);
        match replayed {
            Some((_, summary)) => summary,
            None => Summary::of(&self.server.view(), Vec::new()),
        }
    }

    fn position(&self) -> (u64, u64) {
        let status = self.server.consensus().status();
        (status.last_log_term, status.last_log_index)
    }

    /// Applies the entries that no leader has confirmed to this process, on a copy. That takes the memory of a second state.
    async fn replay(&self) -> Result<(), String> {
        let status = self.server.consensus().status();
        let position = (status.last_log_term, status.last_log_index);
        let is_known = self.replayed.lock().as_ref().is_some_and(|(at, _)| *at == position);
        if is_known || status.applied_index >= status.last_log_index {
            return Ok(());
        }
        let dir = self.settings.node.data_dir.clone().unwrap_or_default();
        let replay = move || {
            let state =
                data_dir::inspect::read_state(&dir).map_err(|error| format!("{error:#}"))?;
            Ok::<_, String>(Summary::of(&state.view, state.tail))
        };
        let summary = spawn_blocking(replay).await.map_err(|error| error.to_string())??;
        *self.replayed.lock() = Some((position, summary));
        Ok(())
    }
}

impl Machine for Survivor {
    fn describe(&self) -> Report {
        let status = self.server.status().log;
        let consensus = self.server.consensus();
        let mut report = Report {
            has_leader: status.leader.is_some(),
            is_member: true,
            generation: self
                .server
                .generation()
                .map(|tag| Generation { rank: tag.rank, id: tag.id.0 }),
            ..self.blank.clone()
        };
        let is_own = |peer: &Peer| peer.id == consensus.id();
        // A log without its server can't be recovered.
        if !status.voters.iter().chain(&status.learners).any(is_own) {
            return report;
        }
        let summary = self.summary();
        let token_id = *self.token_id.lock();
        let mut tokens = summary.trust.join_tokens();
        report.log = Some(Log {
            term: status.last_log_term,
            index: status.last_log_index,
            is_voter: status.voters.iter().any(is_own),
            voter_count: status.voters.len(),
            leader_ago: consensus.last_contact(),
            root_count: summary.trust.authority().map_or(0, |authority| authority.roots.all.len()),
            accepts_token: tokens
                .any(|token| Some(token.id) == token_id && !token.is_expired(now_ms())),
            stores: summary.stores(),
            comparison: None,
        });
        report
    }

    fn save_promise(&self, promise: Option<Promise>) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(self.promise.save_on_thread(promise))
    }
}

/// A running server's ways to others.
#[derive(Clone)]
pub(super) struct SurvivorSurroundings {
    pub(super) survivor: Arc<Survivor>,
    pub(super) meetings: Arc<Meetings>,
    pub(super) lan: Gossip,
    pub(super) transport: Arc<dyn Transport>,
    /// The runtime of the server, which must own the connections of the log.
    pub(super) event_loop: Handle,
    pub(super) cluster: Option<Fingerprint>,
}

impl SurvivorSurroundings {
    /// Brings up to date what the server's report has of its files. Call it before each round.
    pub(super) async fn refresh(&self) {
        let token = self.meetings.token().await;
        *self.survivor.token_id.lock() = token.map(|token| join_token::id(&token.secret));
        // After a start without a leader, the state may be that of an old checkpoint. The comparison reports a failure.
        if !self.survivor.server.consensus().has_state() {
            let _ = self.survivor.replay().await;
        }
    }

    /// Returns the members of the log, without this server.
    pub(super) fn members(&self) -> Vec<Peer> {
        let consensus = self.survivor.server.consensus();
        let status = consensus.status();
        let members = status.voters.into_iter().chain(status.learners);
        members.filter(|peer| peer.id != consensus.id()).collect()
    }

    /// Asks the members of the log, and the servers in gossip, which may have moved or joined since.
    async fn ask_members(&self, question: &Question) -> Survey {
        let mut addresses =
            BTreeSet::from_iter(self.members().into_iter().map(|peer| peer.address));
        for server in self.lan.members_tagged(ROLE, SERVER).iter() {
            let address = MemberTags::parse(&server.tags).rpc_address(server.address.ip());
            let is_other =
                server.status == Status::Alive && server.name != self.survivor.blank.node;
            addresses.extend(address.filter(|_| is_other).map(|address| address.to_string()));
        }
        let message = Bytes::from(ServerCall::Recovery.encode(question));
        let asking = addresses.into_iter().map(async |address| {
            let peer = Peer { id: 0, name: String::new(), address: address.clone() };
            let (transport, message) = (Arc::clone(&self.transport), message.clone());
            let call = async move { timeout(ANSWER_TIMEOUT, transport.call(peer, message)).await };
            let response = self.event_loop.spawn(call).await.ok()?.ok()?.ok()?;
            Some(ServerCall::Recovery.decode(&response, MESSAGE_MAX as usize).ok_or(address))
        });
        Survey::from_iter(join_all(asking).await.into_iter().flatten())
    }
}

impl Surroundings for SurvivorSurroundings {
    fn policy(&self) -> Policy {
        let recovery = self.survivor.settings.recovery.as_ref();
        Policy { recovery_after: recovery.map(|recovery| recovery.after), may_found: false }
    }

    fn cluster(&self) -> Option<Fingerprint> {
        self.cluster
    }

    fn stores(&self) -> Vec<String> {
        configured_stores(&self.survivor.settings)
    }

    fn open_store(&self, url: &str) -> Result<Store, String> {
        server_backup::open_store(&self.survivor.settings, url)
    }

    fn ask(&self, question: Question) -> LocalBoxFuture<'_, Survey> {
        Box::pin(async move {
            let (mut survey, met) =
                tokio::join!(self.ask_members(&question), self.meetings.ask_all(&question));
            survey.reports.extend(met.reports);
            survey.strangers.extend(met.strangers);
            // A member needs no token to answer.
            let Survey { reports, strangers } = &mut survey;
            strangers.retain(|address| reports.iter().all(|report| report.address != *address));
            survey
        })
    }

    fn has_all<'a>(
        &'a self,
        latest: &'a Latest,
        index: u64,
    ) -> LocalBoxFuture<'a, Result<bool, String>> {
        Box::pin(async move {
            if self.survivor.summary().has_all(latest, index) == Ok(true) {
                return Ok(true);
            }
            self.survivor.replay().await?;
            self.survivor.summary().has_all(latest, index)
        })
    }

    fn new_id(&self) -> Uuid {
        Uuid::from_bytes(rand::random())
    }
}
