//! The statistics that `consul info` shows.

use std::thread;

use agent::{LocalState, Section, Sections, Stats};
use config::Settings;
use gossip::Gossip;
use pools::join_wan::live_datacenters;
use protocol::GenerationTag;
use rpc::RemoteBackend;
use runtime::task_count;
use server::Server;

use crate::node::Node;
use crate::release;
use crate::role::Role;

/// Returns a collector of the statistics, which have Consul 0.7.1's names.
pub(crate) fn collector(
    node: &Node,
    settings: &Settings,
    local: &LocalState,
) -> impl Stats + use<> {
    let gossip = node.network.lan.clone();
    let wan = node.network.wan.clone();
    let local = local.clone();
    let bootstrap = settings.server.bootstrap;
    let role = node.role.clone();
    move || {
        let mut sections = vec![
            ("agent", agent_section(&local)),
            ("runtime", runtime_section(task_count::total())),
            ("serf_lan", gossip_section(&gossip)),
        ];
        sections.extend(wan.iter().map(|wan| ("serf_wan", gossip_section(wan))));
        match &role {
            Role::Server(server) => {
                sections.extend(server_sections(server, wan.as_ref(), bootstrap))
            }
            Role::Client(servers) => sections.push(("consul", client_section(servers))),
        }
        let named = sections.into_iter().map(|(name, section)| (name.to_owned(), section));
        let mut sections = Sections::from_iter(named);
        if let Some((generation, consul)) = role.generation(&gossip).zip(sections.get_mut("consul"))
        {
            let id = generation.map_or(GenerationTag::NONE.to_owned(), |tag| tag.id.to_string());
            consul.insert("generation".to_owned(), id);
            consul
                .extend(generation.map(|tag| ("generation_rank".to_owned(), tag.rank.to_string())));
        }
        sections
    }
}

fn section(pairs: &[(&str, String)]) -> Section {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect()
}

fn agent_section(local: &LocalState) -> Section {
    let counts = local.counts();
    section(&[
        ("check_monitors", counts.check_monitors.to_string()),
        ("check_ttls", counts.check_ttls.to_string()),
        ("checks", counts.checks.to_string()),
        ("services", counts.services.to_string()),
    ])
}

/// Reports Tokio tasks as Consul 0.7.1's `goroutines`.
fn runtime_section(tasks: usize) -> Section {
    let cores = thread::available_parallelism().map_or(1, usize::from).to_string();
    section(&[
        ("arch", std::env::consts::ARCH.to_owned()),
        ("cpu_count", cores.clone()),
        ("goroutines", tasks.to_string()),
        ("max_procs", cores),
        ("os", std::env::consts::OS.to_owned()),
        ("version", format!("rust {}", release::COMPILER)),
    ])
}

fn gossip_section(gossip: &Gossip) -> Section {
    let stats = gossip.stats();
    section(&[
        ("encrypted", stats.encrypted.to_string()),
        ("event_queue", stats.event_queue.to_string()),
        ("event_time", stats.event_time.to_string()),
        ("failed", stats.failed.to_string()),
        ("health_score", stats.health_score.to_string()),
        ("intent_queue", stats.intent_queue.to_string()),
        ("left", stats.left.to_string()),
        ("member_time", stats.member_time.to_string()),
        ("members", stats.members.to_string()),
        ("query_queue", stats.query_queue.to_string()),
        ("query_time", stats.query_time.to_string()),
    ])
}

fn client_section(servers: &RemoteBackend) -> Section {
    section(&[
        ("known_servers", servers.servers().all().len().to_string()),
        ("server", "false".to_owned()),
    ])
}

fn server_sections(
    server: &Server,
    wan: Option<&Gossip>,
    bootstrap: bool,
) -> [(&'static str, Section); 2] {
    let status = server.status();
    let log = &status.log;
    let voters: Vec<String> = log
        .voters
        .iter()
        .map(|peer| format!("{{Suffrage:Voter ID:{0} Address:{0}}}", peer.address))
        .collect();
    let consul = section(&[
        ("bootstrap", bootstrap.to_string()),
        ("known_datacenters", wan.map_or(1, live_datacenters).to_string()),
        ("leader", status.is_leader.to_string()),
        ("leader_addr", log.leader.as_ref().map(|peer| peer.address.clone()).unwrap_or_default()),
        ("server", "true".to_owned()),
    ]);
    let last_contact = match log.last_contact {
        _ if status.is_leader => "0".to_owned(),
        Some(ago) => gocompat::GoDuration::from(ago).to_string(),
        None => "never".to_owned(),
    };
    let raft = section(&[
        ("applied_index", log.applied_index.to_string()),
        ("commit_index", log.commit_index.to_string()),
        ("fsm_pending", log.commit_index.saturating_sub(log.applied_index).to_string()),
        ("last_contact", last_contact),
        ("last_log_index", log.last_log_index.to_string()),
        ("last_log_term", log.last_log_term.to_string()),
        ("last_snapshot_index", log.last_checkpoint_index.to_string()),
        ("last_snapshot_term", log.last_checkpoint_term.to_string()),
        ("latest_configuration", format!("[{}]", voters.join(" "))),
        ("num_peers", log.voters.len().saturating_sub(1).to_string()),
        ("protocol_version", "1".to_owned()),
        ("protocol_version_max", "3".to_owned()),
        ("protocol_version_min", "0".to_owned()),
        ("snapshot_version_max", "1".to_owned()),
        ("snapshot_version_min", "0".to_owned()),
        ("state", format!("{:?}", log.state)),
        ("term", log.term.to_string()),
    ]);
    [("consul", consul), ("raft", raft)]
}
