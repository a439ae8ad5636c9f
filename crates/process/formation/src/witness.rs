//! A client agent tells empty servers that their cluster exists, so that they neither found nor recover beside it.
//!
//! They can't ask: they have no gossip key, and don't know the agents. So each agent with a lasting token calls the servers'
//! addresses from time to time, also while it has a leader. One caller suffices, so the agents of a pool share a rate.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use authority::directory::{Directory, Identity};
use authority::join_token::Invitation;
use authority::meeting::Testimony;
use bootstrap::{Generation, Witness};
use config::Settings;
use futures::future::join_all;
use gossip::Gossip;
use identity::contacts::Contacts;
use identity::{join_token, now_ms};
use locks::Mutex;
use model::member_tags::{ROLE, SERVER};
use protocol::GenerationTag;
use rpc::enrollment::send;
use rpc::{Cluster, RemoteBackend};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use crate::meeting::{self, Call, Listener};

/// How long a server has to accept a call. A dead address must not delay the next one.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(800);

/// How long a server has to name its leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// The time between two looks for a lasting token.
const TOKEN_INTERVAL: Duration = Duration::from_secs(60);

/// How often agents do something.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Rate {
    /// The shortest interval of one agent.
    of_agent: Duration,
    /// The mean interval of all agents of a large pool together.
    of_pool: Duration,
}

impl Rate {
    /// Calls while the token may found, for which servers listen only for 2 s.
    const FOUNDING: Self =
        Self { of_agent: Duration::from_secs(1), of_pool: Duration::from_millis(200) };

    /// Later calls, those that need a cloud's API, and the checks for a leader.
    const USUAL: Self = Self { of_agent: Duration::from_secs(15), of_pool: Duration::from_secs(2) };

    /// The longest interval of an agent without servers. It resolves their names that often in any case.
    const WITHOUT_SERVERS: Duration = Duration::from_secs(5);

    fn interval(self, members: usize) -> Duration {
        self.of_agent.max(self.of_pool.saturating_mul(u32::try_from(members).unwrap_or(u32::MAX)))
    }
}

/// What the agent has last seen of a leader.
#[derive(Debug, Clone, Copy, Default)]
struct Sighting {
    at: Option<Instant>,
    generation: Option<Generation>,
}

/// Calls empty servers on behalf of a client agent. Never returns.
pub async fn run(settings: Settings, lan: Gossip, servers: RemoteBackend, cluster: Cluster) {
    let settings = Arc::new(settings);
    while read_token(&settings).await.is_none() {
        sleep(TOKEN_INTERVAL).await;
    }
    let sighting = Mutex::default();
    tokio::join!(
        watch_leader(&lan, &cluster, &sighting),
        keep_calling(&settings, &lan, &servers, &sighting)
    );
}

async fn read_token(settings: &Arc<Settings>) -> Option<Invitation> {
    let settings = Arc::clone(settings);
    spawn_blocking(move || join_token::lasting(&settings)).await.ok()?
}

/// Returns the agent's identity, unless it is revoked.
async fn read_identity(settings: &Settings) -> Option<Identity> {
    let directory = Directory::of(settings.node.data_dir.as_deref()?);
    let identity = spawn_blocking(move || directory.load()).await.ok()?.ok()?;
    identity.filter(|identity| !identity.is_revoked)
}

async fn watch_leader(lan: &Gossip, cluster: &Cluster, sighting: &Mutex<Sighting>) {
    loop {
        if let Ok(Ok(peers)) = timeout(LEADER_TIMEOUT, cluster.peers()).await
            && let Ok(leader) = peers.leader.parse::<SocketAddr>()
        {
            let generation = generation_at(lan, leader);
            let mut sighting = sighting.lock();
            *sighting = Sighting {
                at: Some(Instant::now()),
                generation: generation.or(sighting.generation),
            };
        }
        let has_seen = sighting.lock().generation.is_some();
        let interval = Rate::USUAL.interval(lan.members_count());
        sleep(if has_seen { interval } else { interval.min(Rate::WITHOUT_SERVERS) }).await;
    }
}

fn generation_at(lan: &Gossip, leader: SocketAddr) -> Option<Generation> {
    let servers = lan.members_tagged(ROLE, SERVER);
    let at_leader = servers.iter().filter(|server| server.address.ip() == leader.ip());
    let tags = at_leader.filter_map(|server| server.tags.get(GenerationTag::NAME));
    let tag = tags.filter_map(|text| GenerationTag::parse(text)).max()?;
    Some(Generation { rank: tag.rank, id: tag.id.0 })
}

async fn keep_calling(
    settings: &Arc<Settings>,
    lan: &Gossip,
    servers: &RemoteBackend,
    sighting: &Mutex<Sighting>,
) {
    loop {
        let began = Instant::now();
        let mut rate = Rate::USUAL;
        if let Some((token, identity)) =
            read_token(settings).await.zip(read_identity(settings).await)
        {
            let contacts = Contacts::of(&identity, settings).await;
            let calls = contacts.addresses().await.into_iter();
            join_all(
                calls.map(|address| Box::pin(testify(address, settings, &identity, sighting))),
            )
            .await;
            let may_found = token.lasting.as_ref().is_some_and(|it| now_ms() < it.founds_until_ms);
            if may_found && !uses_cloud(settings, &contacts) {
                rate = Rate::FOUNDING;
            }
        }

        let interval = rate.interval(lan.members_count()).mul_f64(rand::random_range(0.8..1.0));
        loop {
            let left = interval.saturating_sub(began.elapsed());
            sleep(left.min(Rate::WITHOUT_SERVERS)).await;
            let has_no_server = servers.servers().all().is_empty();
            if left <= Rate::WITHOUT_SERVERS || has_no_server || servers.has_lost_contact() {
                break;
            }
        }
    }
}

/// Returns whether finding the servers takes requests to a cloud, which limits their rate.
fn uses_cloud(settings: &Settings, contacts: &Contacts) -> bool {
    settings.gossip.discovery.is_some()
        || !settings.gossip.lan.providers.is_empty()
        || contacts.servers().iter().any(|address| authority::addresses::is_provider(address))
}

/// Tells the server at an address what this agent knows, if it waits for a cluster.
async fn testify(
    address: SocketAddr,
    settings: &Arc<Settings>,
    identity: &Identity,
    sighting: &Mutex<Sighting>,
) -> Option<()> {
    let Listener::Greeter(mut stream, greeting) = meeting::connect(address, CONNECT_TIMEOUT).await
    else {
        return None;
    };
    if !greeting.is_waiting {
        return None;
    }
    let Sighting { at, generation } = *sighting.lock();
    let settings = Arc::clone(settings);
    let roots = identity.roots.clone();
    let sign = move || {
        let directory = Directory::of(settings.node.data_dir.as_deref()?);
        let key = directory.key().ok()?;
        let witness = Witness {
            node: settings.node.name.clone(),
            generation,
            root_count: roots.all.len(),
            leader_ago: at.map(|at| at.elapsed()),
        };
        let statement = meeting::encode(&witness);
        Testimony::sign(statement, greeting.challenge, &key, directory.chain(), roots).ok()
    };
    let call = Call::Testimony(spawn_blocking(sign).await.ok()??);
    timeout(meeting::ANSWER_TIMEOUT, send(&mut stream, &call)).await.ok()?.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pool_of_any_size_calls_at_a_bounded_rate() {
        for (members, founding, usual) in [(1, 1, 15), (5, 1, 15), (250, 50, 500)] {
            assert_eq!(Rate::FOUNDING.interval(members), Duration::from_secs(founding));
            assert_eq!(Rate::USUAL.interval(members), Duration::from_secs(usual));
        }
    }
}
