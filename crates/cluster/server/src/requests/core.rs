//! The parts of a server, as the request pipelines see them.

use std::sync::Arc;
use std::time::Duration;

use model::backup::Rows;

use super::coordinates::CoordinateBuffer;
use super::stopping::Stopping;
use crate::access::Resolver;
use crate::acl::Acls;
use crate::backups::BackupTracker;
use crate::catalog::external_checks::Runners;
use crate::catalog::presence::Presence;
use crate::datacenters::Datacenters;
use crate::datacenters::kv_replication::ProgressTable;
use crate::expiry::sessions::SessionTimers;
use crate::generation::Generations;
use crate::history::History;
use crate::leadership::LeaderTracker;
use crate::local::LocalServer;
use crate::membership::autopilot::Autopilot;
use crate::membership::bootstrap::Bootstrapper;
use crate::membership::comparison;
use crate::membership::comparison::duty::Comparisons;
use crate::membership::comparison::repair::Repair;
use crate::proposer::Proposer;
use crate::reads::change_times::Sampler;
use crate::reads::executor::ReadExecutor;
use crate::reads::pages::HeldLists;
use crate::reads::subscriptions::Subscriptions;
use crate::restore::Restorer;
use crate::restore::rebuild::BuiltState;
use crate::restore::snapshots::Snapshots;
use crate::traffic::Traffic;
use crate::trust::Trust;

/// All parts of a server. Each has one job, keeps its locks private, and holds the other parts that it needs.
///
/// Only the pipelines of requests and the server's own tasks take the whole.
pub(crate) struct Core {
    pub(crate) local: Arc<LocalServer>,
    pub(crate) leadership: Arc<LeaderTracker>,
    pub(crate) generations: Arc<Generations>,
    pub(crate) datacenters: Arc<Datacenters>,
    pub(crate) resolver: Arc<Resolver>,
    pub(crate) proposer: Arc<Proposer>,
    pub(crate) trust: Arc<Trust>,
    pub(crate) backups: Arc<BackupTracker>,
    pub(crate) snapshots: Arc<Snapshots>,
    pub(crate) acls: Acls,
    pub(crate) restorer: Restorer,
    pub(crate) history: History,
    pub(crate) reads: ReadExecutor,
    pub(crate) subscriptions: Subscriptions,
    pub(crate) lists: HeldLists,
    pub(crate) change_times: Sampler,
    pub(crate) stopping: Stopping,
    pub(crate) coordinates: CoordinateBuffer,
    pub(crate) presence: Arc<Presence>,
    pub(crate) runners: Runners,
    pub(crate) timers: Arc<SessionTimers>,
    pub(crate) kv_replication: ProgressTable,
    pub(crate) bootstrapper: Bootstrapper,
    pub(crate) autopilot: Autopilot,
    pub(crate) comparisons: Arc<Comparisons>,
    pub(crate) repair: Repair,
    pub(crate) traffic: Traffic,
}

/// What the parts share with the state machine, which exists before them.
pub(crate) struct MachineLinks {
    pub(crate) digests: Arc<comparison::History>,
    pub(crate) timers: Arc<SessionTimers>,
    pub(crate) built: BuiltState,
}

impl Core {
    /// Builds the parts, the lowest first. `backup_rows` count until the log has any.
    pub(crate) fn new(
        local: LocalServer,
        generations: Generations,
        leader_known_for: Duration,
        machine: MachineLinks,
        backup_rows: Rows,
    ) -> Self {
        let local = Arc::new(local);
        let generations = Arc::new(generations);
        let leadership = Arc::new(LeaderTracker::new(local.clone(), leader_known_for));
        let proposer = Arc::new(Proposer::new(local.clone(), leadership.clone()));
        let datacenters = Arc::new(Datacenters::new(local.clone()));
        let resolver = Arc::new(Resolver::new(
            local.clone(),
            leadership.clone(),
            datacenters.clone(),
            proposer.clone(),
        ));
        let trust = Arc::new(Trust::new(
            local.clone(),
            leadership.clone(),
            generations.clone(),
            datacenters.clone(),
            resolver.clone(),
            proposer.clone(),
        ));
        let backups = Arc::new(BackupTracker::new(
            local.clone(),
            leadership.clone(),
            resolver.clone(),
            proposer.clone(),
            trust.clone(),
            backup_rows,
        ));
        let snapshots = Arc::new(Snapshots::new());
        let comparisons = Arc::<Comparisons>::default();
        let reads = ReadExecutor::new(
            local.state.clone(),
            local.config.step_rows_max,
            local.config.capacity.shares(),
        );
        Self {
            acls: Acls::new(
                local.clone(),
                leadership.clone(),
                datacenters.clone(),
                resolver.clone(),
                proposer.clone(),
            ),
            restorer: Restorer {
                local: local.clone(),
                leadership: leadership.clone(),
                datacenters: datacenters.clone(),
                resolver: resolver.clone(),
                proposer: proposer.clone(),
                trust: trust.clone(),
                snapshots: snapshots.clone(),
                built: machine.built,
            },
            history: History::new(
                local.clone(),
                leadership.clone(),
                resolver.clone(),
                proposer.clone(),
                backups.clone(),
                snapshots.clone(),
            ),
            subscriptions: Subscriptions::new(
                local.clone(),
                leadership.clone(),
                resolver.clone(),
                reads.recent_matches.clone(),
            ),
            lists: HeldLists::default(),
            change_times: Sampler::new(local.clone(), leadership.clone()),
            stopping: Stopping::default(),
            traffic: Traffic::default(),
            coordinates: CoordinateBuffer::default(),
            presence: Arc::new(Presence::new(local.clone(), leadership.clone())),
            runners: Runners::default(),
            timers: machine.timers,
            kv_replication: ProgressTable::default(),
            bootstrapper: Bootstrapper::new(local.clone()),
            autopilot: Autopilot::new(
                local.clone(),
                leadership.clone(),
                generations.clone(),
                comparisons.clone(),
            ),
            repair: Repair::new(local.clone(), machine.digests),
            local,
            leadership,
            generations,
            datacenters,
            resolver,
            proposer,
            trust,
            backups,
            snapshots,
            reads,
            comparisons,
        }
    }
}
