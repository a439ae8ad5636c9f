//! Process-wide metrics under Consul 0.7.1's names: memory, tasks, RPC requests and leadership.

use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use config::Settings;
use consensus::Leadership;
use examiner::Reporter;
use futures::future::BoxFuture;
use gossip::Gossip;
use metrics::Counter;
use rpc::{
    ByteStream, Hop, Request, Response, RestoreOptions, RestoreSummary, RpcHandler, SaveOptions,
    ServerError, SnapshotStream,
};
use runtime::gauges::{INTERVAL, to_f64, unix_seconds};
use runtime::host_metrics::HostMetrics;
use runtime::thread_cpu::ThreadCpu;
use runtime::{memory, process_metrics, task_count};
use server::Server;
use spans::Tracer;
use tls::Tls;
use tokio::runtime::Handle;

/// What the periodic metrics describe.
pub(super) struct Sources {
    pools: Vec<Gossip>,
    tls: Tls,
    is_server: bool,
    host: Option<HostMetrics>,
}

impl Sources {
    pub(super) fn new(settings: &Settings, lan: &Gossip, wan: Option<&Gossip>, tls: &Tls) -> Self {
        let Settings { telemetry, node, server, .. } = settings;
        Self {
            pools: wan.into_iter().chain([lan]).cloned().collect(),
            tls: tls.clone(),
            is_server: server.enabled,
            host: telemetry.host_metrics.then(|| HostMetrics::new(node.data_dir.clone())),
        }
    }
}

/// Samples the gauges of the process, its pools and its host periodically. Never returns.
pub(super) async fn sample(mut sources: Sources) {
    let event_loop = Handle::current().metrics();
    let (mut cpu, started) = (ThreadCpu::default(), SystemTime::now());
    loop {
        let clock = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        metrics::gauge!("consul.agent.clock").set(clock.as_secs_f64().floor());
        metrics::gauge!("runtime.num_goroutines").set(to_f64(task_count::total()));
        if let Some(bytes) = memory::status_field("VmRSS:") {
            metrics::gauge!("runtime.sys_bytes").set(to_f64(bytes));
        }
        if let Some(bytes) = memory::status_field("RssAnon:") {
            metrics::gauge!("runtime.alloc_bytes").set(to_f64(bytes));
        }
        sources.pools.iter().for_each(sample_pool);
        sample_certificates(&sources.tls);
        process_metrics::sample(started).await;
        if let Some(host) = &mut sources.host {
            host.sample().await;
        }
        cpu.sample().await;
        let (since, busy) = (Instant::now(), event_loop.worker_total_busy_duration(0));
        tokio::time::sleep(INTERVAL).await;
        if sources.is_server {
            let busy = event_loop.worker_total_busy_duration(0).saturating_sub(busy);
            let share = busy.div_duration_f64(since.elapsed());
            metrics::histogram!("raft.thread.main.saturation").record(share.min(1.0));
        }
    }
}

fn sample_certificates(tls: &Tls) {
    let seconds = |count: u64| Duration::from_secs(count).as_secs_f64();
    let left = |end: u64| (seconds(end) - unix_seconds(SystemTime::now())).floor();
    if let Some(own) = tls.certificate() {
        metrics::gauge!("consul.agent.tls.cert.expiry").set(left(own.not_after));
        let lifetime = own.not_after.saturating_sub(own.not_before);
        metrics::gauge!("consul.agent.tls.cert.lifetime").set(seconds(lifetime));
    }
    // An authority that expires before another has usually been replaced by it.
    let authorities = tls.authorities();
    let ends = authorities.iter().filter_map(|der| tls::Certificate::read(der));
    if let Some(end) = ends.map(|it| it.not_after).max() {
        metrics::gauge!("consul.agent.tls.ca.expiry").set(left(end));
    }
}

fn sample_pool(gossip: &Gossip) {
    let (stats, network) = (gossip.stats(), gossip.kind().name());
    metrics::gauge!("memberlist.health.score", "network" => network).set(stats.health_score);
    metrics::histogram!("serf.queue.Event", "network" => network).record(to_f64(stats.event_queue));
    metrics::histogram!("serf.queue.Intent", "network" => network)
        .record(to_f64(stats.intent_queue));
    metrics::histogram!("serf.queue.Query", "network" => network).record(to_f64(stats.query_queue));
    let queued = stats.event_queue + stats.intent_queue;
    metrics::histogram!("memberlist.queue.broadcasts", "network" => network).record(to_f64(queued));
    let alive = stats.members.saturating_sub(stats.failed + stats.left);
    for (state, count) in [("alive", alive), ("dead", stats.failed), ("left", stats.left)] {
        metrics::gauge!("memberlist.node.instances", "network" => network, "node_state" => state)
            .set(to_f64(count));
    }
}

/// Logs and counts leadership changes until the server stops.
pub(super) async fn watch_leadership(server: Arc<Server>) {
    let mut leadership = server.consensus().leadership();
    let mut before = Leadership::default();
    loop {
        let now = leadership.borrow_and_update().clone();
        if let Some(line) = describe_change(&before, &now) {
            tracing::info!("{line}");
        }
        if now.is_leader != before.is_leader {
            metrics::counter!(if now.is_leader {
                "raft.state.leader"
            } else {
                "raft.state.follower"
            })
            .increment(1);
        }
        before = now;
        if leadership.changed().await.is_err() {
            return;
        }
    }
}

/// Returns the log line for a leader change. `None` on the leader, which logs its own election.
fn describe_change(before: &Leadership, now: &Leadership) -> Option<String> {
    let term = now.term;
    match (&before.leader, &now.leader) {
        _ if now.is_leader => None,
        (_, None) if before.is_leader => Some(format!("this server lost leadership; term {term}")),
        (Some(lost), None) => {
            Some(format!("no leader: server '{}' lost leadership; term {term}", lost.name))
        }
        (before, Some(leader)) if before.as_ref() != Some(leader) => {
            Some(format!("following server '{}' in term {term}", leader.name))
        }
        _ => None,
    }
}

/// An RPC handler that counts and traces requests and passes them on, those of the doctor to the reporter.
pub(super) struct CountingHandler(
    pub(super) Arc<dyn RpcHandler>,
    pub(super) Arc<Reporter>,
    pub(super) Option<Tracer>,
);

/// Cached to avoid a registry lookup on each request.
static REQUESTS: LazyLock<Counter> = LazyLock::new(|| metrics::counter!("consul.rpc.request"));

impl RpcHandler for CountingHandler {
    fn handle(
        &self,
        hop: Hop,
        request: Request,
    ) -> BoxFuture<'static, Result<Response, ServerError>> {
        REQUESTS.increment(1);
        match &self.2 {
            None => self.0.handle(hop, request),
            Some(tracer) => rpc::handle_traced(tracer, &*self.0, hop, request),
        }
    }

    fn save(
        &self,
        hop: Hop,
        options: SaveOptions,
    ) -> BoxFuture<'static, Result<SnapshotStream, ServerError>> {
        REQUESTS.increment(1);
        self.0.save(hop, options)
    }

    fn restore(
        &self,
        hop: Hop,
        options: RestoreOptions,
        archive: ByteStream,
    ) -> BoxFuture<'static, Result<RestoreSummary, ServerError>> {
        REQUESTS.increment(1);
        self.0.restore(hop, options, archive)
    }

    fn raft_message(&self, message: Bytes) -> BoxFuture<'static, Bytes> {
        self.1.respond(&message).unwrap_or_else(|| self.0.raft_message(message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leadership(leader: Option<&str>, is_leader: bool, term: u64) -> Leadership {
        let leader = leader.map(|name| consensus::Peer {
            id: term,
            name: name.to_owned(),
            address: "10.0.0.1:8300".to_owned(),
        });
        Leadership { is_leader, leader, term }
    }

    #[test]
    fn followers_log_leader_changes() {
        let (none, a, b) = (
            leadership(None, false, 1),
            leadership(Some("a"), false, 1),
            leadership(Some("b"), false, 2),
        );
        let line = describe_change(&none, &a).unwrap();
        assert_eq!(line, "following server 'a' in term 1");
        assert_eq!(describe_change(&a, &a), None);
        assert_eq!(describe_change(&none, &none), None);
        assert_eq!(describe_change(&a, &b).unwrap(), "following server 'b' in term 2");
        let line = describe_change(&b, &leadership(None, false, 3)).unwrap();
        assert_eq!(line, "no leader: server 'b' lost leadership; term 3");
        let leads = leadership(Some("me"), true, 4);
        assert_eq!(describe_change(&none, &leads), None);
        let line = describe_change(&leads, &leadership(None, false, 5)).unwrap();
        assert_eq!(line, "this server lost leadership; term 5");
    }
}
