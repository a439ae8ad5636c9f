//! Samples the gauges of the process, its pools and its certificates, under Consul 0.7.1's names.

use std::time::{Duration, Instant, SystemTime};

use config::Settings;
use gossip::Gossip;
use runtime::gauges::{INTERVAL, to_f64, unix_seconds};
use runtime::host_metrics::HostMetrics;
use runtime::thread_cpu::ThreadCpu;
use runtime::{memory, process_metrics, task_count};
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
    let mut cpu = ThreadCpu::default();
    let started = SystemTime::now();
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
        let since = Instant::now();
        let busy = event_loop.worker_total_busy_duration(0);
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
    if let Some(end) = ends.map(|authority| authority.not_after).max() {
        metrics::gauge!("consul.agent.tls.ca.expiry").set(left(end));
    }
}

fn sample_pool(gossip: &Gossip) {
    let stats = gossip.stats();
    let network = gossip.kind().name();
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
