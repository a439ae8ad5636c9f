//! The start of a member: it loads the data directory, creates the library's Raft, and spawns the tasks around it.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;

use super::leadership::watch_leadership;
use super::local_state::LocalState;
use super::{Consensus, Member, StartError, is_sole_voter};
use crate::checkpointer::{Checkpointer, Checkpoints};
use crate::config::{Config, ConfigError};
use crate::disk::Disk;
use crate::election_pause::ElectionPause;
use crate::failover::{Failover, LEASE_STEPS};
use crate::fence::Fence;
use crate::known_state::KnownState;
use crate::leader_health::{LeaderHealth, Watchdog};
use crate::lease::{GrantedLease, HeldLease};
use crate::log::Log;
use crate::lost_tail::LostTail;
use crate::machine::StateMachine;
use crate::peer::NodeId;
use crate::raft::batching::Batching;
use crate::raft::failures::Failures;
use crate::raft::link::Links;
use crate::raft::machine::CheckpointTracker;
use crate::raft::network::{Addresses, Network};
use crate::raft::storage::Storage;
use crate::raft::{Raft, Vote, runtime};
use crate::rebuild::Rebuilds;
use crate::recovery::RecoveredMembership;
use crate::request_handler::{Receiving, RequestHandler};
use crate::scrubber::Scrubber;
use crate::space::Keeper;
use crate::suspension::Suspension;
use crate::tasks::{Stop, Tasks};
use crate::transport::Transport;
use crate::{barrier, members};

/// Capacity of the queues for read barriers and checkpoint requests. Further callers wait for a free slot.
const REQUESTS_MAX: usize = 1024;

/// Maximum number of entries in one message to a peer.
const PAYLOAD_ENTRIES_MAX: u64 = 512;

/// Maximum number of commits that wait for the state machine, each a range of indexes. The library stalls on a full queue,
/// heartbeats included, so it must hold the commits of several seconds behind one slow entry. It is allocated on demand.
const APPLY_QUEUE_MAX: u64 = 65_536;

impl Consensus {
    /// Starts a member: opens the data directory, restores the state machine from the newest checkpoint and the log after
    /// it, and joins the cluster.
    ///
    /// Must be called on the runtime that is to run the member; all work except disk syncs happens there.
    ///
    /// The future is boxed so that the Raft library is compiled in this crate, and not with the profile of the caller's.
    pub fn start(
        config: Config,
        disk: Arc<dyn Disk>,
        machine: Box<dyn StateMachine>,
        transport: Arc<dyn Transport>,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(Self::start_member(config, disk, machine, transport))
    }

    async fn start_member(
        config: Config,
        disk: Arc<dyn Disk>,
        machine: Box<dyn StateMachine>,
        transport: Arc<dyn Transport>,
    ) -> Result<Self, StartError> {
        config.validate()?;
        disk.lock().map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => StartError::InUse(disk.location()),
            _ => StartError::Io(error),
        })?;
        runtime::seed(config.seed);
        let LocalState { identity, log, machine, tracker, tasks, recovered_members, is_tail_lost } =
            LocalState::load(&config, &disk, machine)
                .await
                .map_err(|it| it.with_remedy_for(&*disk))?;

        let is_bootstrap_incomplete =
            !is_tail_lost && log.bounds() == (None, None) && identity.is_first_vote();
        let vote = if is_bootstrap_incomplete { identity.no_vote() } else { identity.vote };
        let network = Network {
            health: LeaderHealth::default(),
            transport,
            disk: Arc::clone(&disk),
            local: config.peer(identity.id),
            addresses: Addresses::default(),
            timeout: config.election_timeout_min,
            heartbeat_interval: config.heartbeat_interval,
            links: Links::default(),
            batching: Batching::new(identity.id),
            pause: ElectionPause::new(config.election_timeout_max),
            stands_from: Instant::now() + initial_vote_delay(&config, identity.vote),
            log: log.clone(),
            fence: Fence::new(&config),
            suspicion: Arc::default(),
            failures: Failures::default(),
            stop: Stop::default(),
        };
        let (fence, pause) = (network.fence.clone(), network.pause.clone());
        let storage =
            Storage::new(log.clone(), Some(vote), recovered_members.clone(), fence, pause);
        let settings = Arc::new(raft_config(&config)?);
        let raft =
            Raft::new(identity.id, settings, network.clone(), storage.clone(), machine).await;
        let raft = raft.map_err(|error| start_error(&*disk, &error))?;
        let known_state = KnownState::load(&*disk, &log, tracker.applied())?;

        let (had_lost_tail, end) = (is_tail_lost, log.bounds().1.map_or(0, |last| last.index));
        let is_tail_lost =
            prepare_elections(&raft, &*disk, &log, identity.id, is_tail_lost).await?;
        let given_up_after = (had_lost_tail && !is_tail_lost)
            .then_some(end)
            .or(recovered_members.as_ref().map(|recovered| recovered.through.index));
        if let Some(recovered) = recovered_members {
            spawn_membership_recovery(&raft, recovered, &config, &tasks, network.stop.clone());
        }
        let past = Past {
            vote: identity.vote,
            is_bootstrap_incomplete,
            is_tail_lost,
            given_up_after,
            known_state,
        };
        let parts = Parts { id: identity.id, config, raft, log, network, storage, tracker, tasks };
        Ok(Self { member: Arc::new(parts.into_member(past)) })
    }
}

/// What the data directory says about the time before this start.
struct Past {
    vote: Vote,
    is_bootstrap_incomplete: bool,
    is_tail_lost: bool,
    given_up_after: Option<u64>,
    known_state: KnownState,
}

/// What the tasks of a member share.
struct Parts {
    id: NodeId,
    config: Config,
    raft: Raft,
    log: Log,
    network: Network,
    storage: Storage,
    tracker: Arc<CheckpointTracker>,
    tasks: Tasks,
}

impl Parts {
    /// Spawns all tasks.
    fn into_member(self, past: Past) -> Member {
        let Self { config, raft, network, tasks, .. } = &self;
        let stop = &network.stop;
        tasks.spawn(Watchdog::new(raft, network, config).run(stop.clone()));
        let leadership = watch_leadership(raft, network, tasks);
        let rounds = Arc::new(AtomicU64::new(0));
        let barriers =
            barrier::spawn(raft, config, tasks, stop.clone(), REQUESTS_MAX, Arc::clone(&rounds));
        let checkpoints = self.spawn_upkeep();
        let given_up_after = past.given_up_after;
        let handler = self.handler(past, &checkpoints);
        self.spawn_failover(&handler);
        Member {
            id: self.id,
            permits: Semaphore::new(self.config.proposals_in_flight_max),
            config: self.config,
            raft: self.raft,
            log: self.log,
            tracker: self.tracker,
            lost_tail: Arc::clone(&handler.lost_tail),
            last_contact: Arc::clone(&handler.last_contact),
            rebuilds: Arc::clone(&handler.rebuilds),
            handler,
            given_up_after,
            barriers,
            barrier_rounds: rounds,
            checkpoints,
            fence: self.network.fence,
            leadership,
            health: self.network.health,
            suspension: Suspension::default(),
            stop: self.network.stop,
            tasks: self.tasks,
        }
    }

    /// Spawns the tasks that look after the disk: its checkpoints, its space, its damage and its fence.
    fn spawn_upkeep(&self) -> Checkpoints {
        let Self { id, config, raft, log, network, storage, tracker, tasks } = self;
        let Network { disk, fence, stop, .. } = network;
        let (checkpoints, requests) = mpsc::channel(REQUESTS_MAX);
        let checkpoints = Checkpoints(checkpoints);
        let checkpointer = Checkpointer {
            raft: raft.clone(),
            disk: log.space().checkpoint_disk(),
            tracker: Arc::clone(tracker),
            log: log.clone(),
            trailing_entries: config.trailing_entries,
            trailing_bytes: config.trailing_bytes,
        };
        let checkpointing = checkpointer.run(requests, stop.clone());
        tasks.spawn(scheduler::profile::label("checkpoint", checkpointing));
        let keeper = Keeper {
            raft: raft.clone(),
            log: log.clone(),
            network: network.clone(),
            tracker: Arc::clone(tracker),
            checkpoints: checkpoints.clone(),
            response_timeout: config.election_timeout_max,
        };
        tasks.spawn(keeper.run(stop.clone()));
        let scrubber = Scrubber {
            id: *id,
            config: config.clone(),
            raft: raft.clone(),
            disk: Arc::clone(disk),
            log: log.clone(),
            storage: storage.clone(),
            tracker: Arc::clone(tracker),
            checkpoints: checkpoints.clone(),
            suspicion: Arc::clone(&network.suspicion),
        };
        tasks.spawn(scrubber.run(stop.clone()));
        tasks.spawn(fence.clone().enforce(raft.clone(), Arc::clone(disk), stop.clone()));
        checkpoints
    }

    fn handler(&self, past: Past, checkpoints: &Checkpoints) -> RequestHandler {
        let Self { id, config, raft, log, network, tracker, .. } = self;
        let lost_tail =
            LostTail::new(past.is_tail_lost, *id, raft.clone(), log.clone(), network.clone());
        let rebuilds = Rebuilds {
            raft: raft.clone(),
            network: network.clone(),
            disk: Arc::clone(&network.disk),
            log: log.clone(),
            tracker: Arc::clone(tracker),
            checkpoints: checkpoints.clone(),
            waiting: locks::Mutex::default(),
        };
        RequestHandler {
            id: *id,
            raft: raft.clone(),
            log: log.clone(),
            known_state: past.known_state,
            disk: log.space().checkpoint_disk(),
            lost_tail: Arc::new(lost_tail),
            last_contact: Arc::default(),
            tracker: Arc::clone(tracker),
            fence: network.fence.clone(),
            rebuilds: Arc::new(rebuilds),
            health: network.health.clone(),
            pause: network.pause.clone(),
            held: HeldLease::new(config),
            granted: Arc::new(GrantedLease::new()),
            votes_allowed_from: Instant::now() + initial_vote_delay(config, past.vote),
            last_vote: past.is_bootstrap_incomplete.then_some(past.vote),
            has_restarted: past.vote.leader_id.term > 0,
            receiving: Receiving::default(),
        }
    }

    fn spawn_failover(&self, handler: &RequestHandler) {
        let Some(timing) = self.config.fast_failover else { return };
        let failover = Failover {
            id: self.id,
            config: self.config.clone(),
            step: timing.lease / LEASE_STEPS,
            raft: self.raft.clone(),
            network: self.network.clone(),
            granted: Arc::clone(&handler.granted),
            lost_tail: Arc::clone(&handler.lost_tail),
            append_lock: Arc::clone(&handler.receiving.append_lock),
        };
        self.tasks.spawn(failover.run(timing, self.network.stop.clone()));
    }
}

/// Allows elections, and starts one at once for a sole voter, which also accepts the loss of its log's tail.
///
/// Returns whether the member still has to receive a lost tail before it votes.
async fn prepare_elections(
    raft: &Raft,
    disk: &dyn Disk,
    log: &Log,
    id: NodeId,
    mut is_tail_lost: bool,
) -> Result<bool, StartError> {
    let is_alone = raft
        .with_raft_state(move |state| {
            is_sole_voter(state.membership_state.effective().membership(), id)
        })
        .await
        .map_err(|fatal| start_error(disk, &fatal))?;
    let is_alone = is_alone && !LostTail::needs_leader(disk)?;
    if is_tail_lost && is_alone {
        tracing::error!(
            directory = disk.location(),
            "the tail of the log was damaged and has been truncated; the last writes before the stop may be lost"
        );
        LostTail::unmark(log).await?;
        is_tail_lost = false;
    }
    if is_tail_lost {
        tracing::warn!(
            "this server does not vote until it has received the lost tail of its log from a leader; if the other servers can elect none, `consul status` says what to do"
        );
    }
    if is_alone {
        // No other server can win the election, so the election timeout isn't awaited.
        let _ = raft.trigger().elect(false).await;
    }
    // Not earlier, or the library would begin a second election of a sole voter.
    raft.runtime_config().elect(!is_tail_lost);
    Ok(is_tail_lost)
}

/// Spawns the task that writes a recovered membership to the log.
fn spawn_membership_recovery(
    raft: &Raft,
    recovered: RecoveredMembership,
    config: &Config,
    tasks: &Tasks,
    stop: Stop,
) {
    let update =
        members::write_recovered_membership(raft.clone(), recovered, config.heartbeat_interval);
    tasks.spawn(async move {
        tokio::select! {
            biased;
            () = stop.stopped() => {}
            () = update => {}
        }
    });
}

/// Returns how long after its start a member with this stored vote refuses to vote, also for itself.
fn initial_vote_delay(config: &Config, vote: Vote) -> Duration {
    if vote.leader_id.term == 0 {
        Duration::ZERO
    } else {
        // A leader may still rely on a lease that this server granted before it stopped.
        config.lease_max.unwrap_or(config.election_timeout_min)
    }
}

fn start_error(disk: &dyn Disk, error: &impl ToString) -> StartError {
    StartError::Unusable { directory: disk.location(), reason: error.to_string() }
}

fn raft_config(config: &Config) -> Result<openraft::Config, StartError> {
    let milliseconds = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let raft = openraft::Config {
        cluster_name: config.cluster.clone(),
        heartbeat_interval: milliseconds(config.heartbeat_interval),
        election_timeout_min: milliseconds(config.election_timeout_min),
        election_timeout_max: milliseconds(config.election_timeout_max),
        install_snapshot_timeout: milliseconds(crate::raft::network::INSTALL_TIMEOUT),
        max_payload_entries: PAYLOAD_ENTRIES_MAX,
        // `Checkpointer` decides when to make a checkpoint, and which part of the log to drop.
        snapshot_policy: openraft::SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        purge_batch_size: 1,
        state_machine_channel_size: Some(APPLY_QUEUE_MAX),
        // `prepare_elections` allows them.
        enable_elect: false,
        enable_pre_vote: Some(true),
        // Otherwise a follower whose disk went back in time would never be sent the lost entries again.
        allow_log_reversion: Some(true),
        // By default a restarted leader stands for election at once: without a pre-vote, and even if it has lost the tail
        // of its log.
        enable_leader_restore: Some(false),
        backoff: Some(String::from("50ms 100ms ...1s")),
        ..openraft::Config::default()
    };
    raft.validate().map_err(|_| {
        StartError::Config(ConfigError { setting: "election_timeout_min", bounds: "consistent" })
    })
}
