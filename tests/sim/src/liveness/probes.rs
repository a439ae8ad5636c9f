//! An application at a client agent: it writes, asks DNS, and keeps a watcher of each kind.

use std::collections::BTreeSet;
use std::time::Duration;

use locks::watch;
use model::{CatalogServices, Command, KvVerb, Node, Registration, Service, Text};
use rpc::{Cluster, Consistency, ReadOptions, WriteOptions};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::agents::Agent;
use crate::check::Violation;
use crate::clients::kv;
use crate::network::pool_address;
use crate::world::World;

/// How long the application waits for a write or for DNS before it asks again.
const PATIENCE: Duration = Duration::from_secs(1);

const RETRY_DELAY: Duration = Duration::from_millis(100);

/// A watcher's wait outlasts the run, so that only the agent can rescue it.
const WAIT: Duration = Duration::from_secs(600);

/// The size of each value of an import.
const VALUE_BYTES: usize = 16 << 10;

#[derive(Clone, Copy, Debug)]
struct Watcher {
    consistency: Consistency,
    is_subscription: bool,
}

pub(super) struct Probe {
    pub(super) slot: usize,
    agent: Agent,
    dns: dns::Responder,
    /// The names of the services that each watcher has last seen.
    watchers: Vec<(Watcher, watch::Receiver<BTreeSet<Text>>)>,
}

impl Probe {
    pub(super) fn start(slot: usize, agent: Agent, world: &World, tasks: &mut JoinSet<()>) -> Self {
        let mut watchers = Vec::new();
        for consistency in [Consistency::Default, Consistency::Stale] {
            for is_subscription in [false, true] {
                let (watcher, (seen, names)) =
                    (Watcher { consistency, is_subscription }, watch::channel(BTreeSet::new()));
                tasks.spawn(watcher.run(agent.cluster.clone(), seen));
                watchers.push((watcher, names));
            }
        }
        tasks.spawn(write_keys(agent.cluster.clone(), world.clone()));
        let dns = dns::Responder::new(dns::Config::default(), agent.cluster.clone());
        Self { slot, agent, dns, watchers }
    }

    /// Repeats the registration of a service until it succeeds. Each attempt may take `allowance` longer.
    pub(super) async fn register(
        &self,
        service: &str,
        deadline: Instant,
        allowance: Duration,
    ) -> Result<(), Violation> {
        let node = Node { name: "external".into(), address: "10.9.0.1".into(), ..Node::default() };
        let service =
            Some(Service { id: service.into(), name: service.into(), ..Service::default() });
        let command =
            Command::Register(Box::new(Registration { node, service, ..Default::default() }));
        self.repeat("a majority takes writes", deadline, PATIENCE + allowance, async || {
            let written = self.agent.cluster.write(command.clone(), WriteOptions::default()).await;
            written.map(drop).map_err(|error| error.to_string())
        })
        .await
    }

    /// Waits until DNS and all watchers have a service.
    pub(super) async fn sees(&self, service: &str, deadline: Instant) -> Result<(), Violation> {
        self.repeat("DNS follows a majority", deadline, PATIENCE, async || {
            match self.dns.answer(&question(service), pool_address(self.slot)).await.as_deref() {
                // RFC 1035, section 4.1.1: the number of answer records.
                Some([_, _, _, _, _, _, 0, 1, ..]) => Ok(()),
                Some([_, _, _, flags, ..]) => {
                    Err(format!("{service} has the code {}", flags & 0xf))
                }
                _ => Err("no answer".to_owned()),
            }
        })
        .await?;
        for (watcher, names) in &self.watchers {
            let (mut names, service) = (names.clone(), Text::from(service));
            let seen = async { names.wait_for(|it| it.contains(&service)).await.is_ok() };
            if timeout_at(deadline, seen).await != Ok(true) {
                let what = format!("{watcher:?} at agent {} lacks {service}", self.slot);
                return Err(Violation::new("watchers follow a majority", what));
            }
        }
        Ok(())
    }

    /// Writes so many bytes at once, whatever becomes of them.
    pub(super) fn import(&self, bytes: usize, tasks: &mut JoinSet<()>) {
        for number in 0..bytes / VALUE_BYTES {
            let command = kv(KvVerb::Set, &format!("import/{number}"), &"x".repeat(VALUE_BYTES));
            let cluster = self.agent.cluster.clone();
            tasks.spawn(async move { drop(cluster.write(command, WriteOptions::default()).await) });
        }
    }

    async fn repeat(
        &self,
        property: &'static str,
        deadline: Instant,
        patience: Duration,
        attempt: impl AsyncFn() -> Result<(), String>,
    ) -> Result<(), Violation> {
        let mut why = String::new();
        let attempts = async {
            while let Err(error) =
                timeout(patience, attempt()).await.unwrap_or(Err("no answer".to_owned()))
            {
                why = error;
                sleep(RETRY_DELAY).await;
            }
        };
        let ended = timeout_at(deadline, attempts).await;
        ended.map_err(|_| Violation::new(property, format!("at agent {}: {why}", self.slot)))
    }
}

impl Watcher {
    async fn run(self, cluster: Cluster, seen: watch::Sender<BTreeSet<Text>>) {
        let mut index = 0;
        loop {
            let consistency = self.consistency;
            let options = ReadOptions { consistency, index, wait: WAIT, ..ReadOptions::default() };
            let read = async {
                if !self.is_subscription {
                    return cluster.read(CatalogServices, options).await;
                }
                cluster
                    .read_list(CatalogServices, options, None)
                    .await?
                    .into_own::<CatalogServices>()
                    .await
            };
            match Box::pin(read).await {
                Ok(found) => {
                    index = found.meta.index;
                    seen.send_replace(
                        found.response.iter().map(|(name, _)| name.clone()).collect(),
                    );
                }
                Err(_) => sleep(RETRY_DELAY).await,
            }
        }
    }
}

/// Keeps the log growing during the faults, so that servers fall behind.
async fn write_keys(cluster: Cluster, world: World) {
    loop {
        let command = kv(KvVerb::Set, "load", &world.value().to_string());
        let _ = timeout(PATIENCE, cluster.write(command, WriteOptions::default())).await;
        sleep(PATIENCE).await;
    }
}

/// Returns the question for the addresses of a service.
fn question(service: &str) -> Vec<u8> {
    let mut message = vec![0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in [service, "service", "consul", ""] {
        message.push(u8::try_from(label.len()).unwrap_or(0));
        message.extend(label.bytes());
    }
    message.extend([0, 1, 0, 1]);
    message
}
