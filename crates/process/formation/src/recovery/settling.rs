//! Ends the attempt that has made this server's cluster: records it, and keeps its claim until the heartbeat takes over.

use std::sync::Arc;
use std::time::Duration;

use backup::Branch;
use backup::stores::Store;
use bootstrap::{Lease, Participant, Promise, Renewal, Source, Stage};
use identity::now_ms;
use model::trust::RecoveryRecord;
use tokio::time::{Instant, sleep, timeout};

use super::survivor::SurvivorSurroundings;
use crate::promise_file::lease_of;

/// The pause between two looks at the server, and that between two looks at the store.
const TICK: Duration = Duration::from_millis(200);
const LOOK_INTERVAL: Duration = Duration::from_secs(2);

/// How long a claim is kept at most. A store's policy may forbid heartbeats, and each renewal leaves a record.
const KEEP_MAX: Duration = Duration::from_mins(10);

/// How an attempt has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Settled,
    /// Another server has taken over, so this one must restart, and give up its cluster.
    Superseded,
}

/// Runs until the attempt of a promise needs nothing more.
pub(super) async fn run(
    surroundings: &SurvivorSurroundings,
    participant: &Participant,
    promise: Promise,
) -> End {
    let attempt = promise.attempt.clone();
    let keeping = async {
        let settings = &surroundings.survivor.settings;
        let Some(Ok(lease)) = lease_of(settings, &promise) else { return End::Settled };
        let renewal = tokio::select! {
            renewal = lease.keep() => renewal,
            () = first_heartbeat(surroundings, &lease) => lease.finish().await,
        };
        let may_be_undone = !attempt.is_commanded
            && participant
                .promise()
                .is_some_and(|now| now.attempt == attempt && now.stage == Stage::Started);
        if renewal == Renewal::Superseded && may_be_undone { End::Superseded } else { End::Settled }
    };
    let ending = async {
        let kept = async { if keeping.await == End::Superseded { Err(()) } else { Ok(()) } };
        let recorded = async {
            record(surroundings, &promise).await;
            Ok(())
        };
        tokio::select! {
            ended = async { tokio::try_join!(kept, recorded) } => {
                if ended.is_ok() { End::Settled } else { End::Superseded }
            }
            never = note_voters(surroundings, participant, &promise) => match never {},
        }
    };
    let end = timeout(KEEP_MAX, Box::pin(ending)).await.unwrap_or(End::Settled);
    if end == End::Settled
        && let Err(error) = participant.advance(&attempt, None).await
    {
        tracing::warn!("cannot remove this server's promise: {error}");
    }
    end
}

/// Completes when the arbiter has a heartbeat of this server's generation.
async fn first_heartbeat(surroundings: &SurvivorSurroundings, lease: &Lease) {
    let store: &Store = lease.store();
    loop {
        let began = Instant::now();
        let own = surroundings.survivor.server.generation().map(|tag| Branch::Generation(tag.id.0));
        if let Ok(beats) = store.list_heartbeats().await
            && beats.iter().any(|beat| Some(beat.series.generation) == own)
        {
            return;
        }
        sleep(LOOK_INTERVAL.saturating_sub(began.elapsed())).await;
    }
}

/// Writes a recovery into the cluster's state. The server that has carried it out is the first leader.
async fn record(surroundings: &SurvivorSurroundings, promise: &Promise) {
    let attempt = &promise.attempt;
    let source = match &attempt.source {
        Some(Source::Survivor) => format!("the log of {}", attempt.node),
        Some(Source::Store(store)) => store.clone(),
        None => return,
    };
    let record = RecoveryRecord {
        attempt: attempt.id,
        time_ms: now_ms(),
        node: attempt.node.clone(),
        source,
        is_acknowledged: attempt.is_commanded,
    };
    loop {
        let server = Arc::clone(&surroundings.survivor.server);
        if server.status().is_leader {
            let record = record.clone();
            let write = async move { server.record_recovery(record).await };
            if let Ok(Ok(())) = surroundings.event_loop.spawn(write).await {
                return;
            }
        } else if server.trust().cluster().is_some_and(|cluster| {
            cluster.recoveries.iter().any(|known| known.attempt == attempt.id)
        }) {
            return;
        }
        sleep(TICK).await;
    }
}

/// Records that the cluster has further voters, as soon as it has.
async fn note_voters(
    surroundings: &SurvivorSurroundings,
    participant: &Participant,
    promise: &Promise,
) -> ! {
    let established = Promise { stage: Stage::Established, ..promise.clone() };
    loop {
        sleep(TICK).await;
        let status = surroundings.survivor.server.status().log;
        if status.leader.is_some()
            && status.voters.len() > 1
            && participant.advance(&promise.attempt, Some(established.clone())).await.is_ok()
        {
            std::future::pending::<()>().await;
        }
    }
}
