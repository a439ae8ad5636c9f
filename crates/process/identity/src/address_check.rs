//! Lets the leader try the addresses that the cluster gives out, and announce if none leads to a server.
//!
//! Members find each other through gossip, so nothing else would notice that no new machine can join. The leader connects as
//! an applicant does, since an address may be that of a load balancer.

use std::time::Duration;

use agent::join::SystemResolver;
use authority::addresses::UNREACHABLE_TAG;
use authority::certificates::role_name;
use gossip::Gossip;
use model::Text;
use model::trust::ClusterSettings;
use rpc::enrollment::{Expected, Issuer};
use server::TrustTable;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::search::{Attempt, Search};
use super::{apply, now_ms};

/// The time from a success to the next try, and from a failure.
const INTERVAL: Duration = Duration::from_secs(20);
const RETRY: Duration = Duration::from_secs(5);

/// How many tries in a row must fail, so that one lost lookup raises no alarm.
const FAILURES_MIN: u32 = 2;

/// The tries of one server.
pub(super) struct AddressCheck {
    lan: Gossip,
    /// The port of addresses that name none.
    port: u16,
    /// The addresses and the servers that the tries are about. A change of either makes the next one due.
    addresses: Vec<String>,
    servers: Vec<String>,
    tries: JoinSet<Result<(), String>>,
    next_try: Instant,
    failures: u32,
}

impl AddressCheck {
    pub(super) fn new(lan: Gossip, port: u16) -> Self {
        Self {
            lan,
            port,
            addresses: Vec::new(),
            servers: Vec::new(),
            tries: JoinSet::new(),
            next_try: Instant::now(),
            failures: 0,
        }
    }

    /// Takes the outcome of the last try, and starts the next if it is due.
    pub(super) fn tick(&mut self, table: &TrustTable, is_leader: bool) {
        let (Some(cluster), Some(authority)) = (table.cluster(), table.authority()) else { return };
        let addresses: &[String] = if is_leader { &cluster.addresses } else { &[] };
        if self.addresses != addresses {
            self.addresses = addresses.to_vec();
            // That aborts the running try.
            self.tries = JoinSet::new();
            self.next_try = Instant::now();
            self.count(Ok(()));
        }
        if let Some(Ok(outcome)) = self.tries.try_join_next() {
            self.next_try = Instant::now() + if outcome.is_ok() { INTERVAL } else { RETRY };
            self.count(outcome);
        }
        let is_due = self.next_try <= Instant::now() || self.servers != cluster.servers;
        if is_due && !addresses.is_empty() && self.tries.is_empty() {
            self.servers.clone_from(&cluster.servers);
            let roots = apply::hashes(&authority.roots);
            let revoked = table.revoked_servers().cloned().collect();
            self.tries.spawn(Box::pin(reach(cluster.clone(), self.port, roots, revoked)));
        }
    }

    /// Counts an outcome, and sets or removes the tag.
    fn count(&mut self, outcome: Result<(), String>) {
        let was_announced = self.failures >= FAILURES_MIN;
        let Err(causes) = outcome else {
            self.failures = 0;
            if was_announced {
                self.lan.pin_tag(UNREACHABLE_TAG, None);
            }
            return;
        };
        self.failures = self.failures.saturating_add(1);
        if self.failures == FAILURES_MIN {
            self.lan.pin_tag(UNREACHABLE_TAG, Some("1"));
            tracing::warn!(
                "none of the addresses that the cluster gives out leads to a server ({causes}); see 'consul join-token addresses'"
            );
        }
    }
}

/// Succeeds if an address leads to a server of this cluster. `roots` and `revoked` are hashes of roots and of keys.
async fn reach(
    cluster: ClusterSettings,
    port: u16,
    roots: Vec<Text>,
    revoked: Vec<Text>,
) -> Result<(), String> {
    let name = &role_name("server", &cluster.datacenter, &cluster.domain);
    let expected = Expected::Roots { hashes: &roots, name, now_ms: now_ms(), is_foreign: false };
    let mut search = Search::new(&cluster.addresses, port, expected, &SystemResolver);
    let mut causes = Vec::new();
    while let Some(attempt) = search.next_attempt().await {
        causes.push(match attempt {
            Attempt::NotFound(cause) => cause,
            Attempt::Connected(address, Err(failure)) => format!("{address}: {failure}"),
            Attempt::Connected(address, Ok(issuer)) => match *issuer {
                Issuer::Own(connection) if connection.has_key_of(&revoked) => {
                    format!("{address}: it is revoked")
                }
                Issuer::Own(_) | Issuer::Hashicorp(_) => return Ok(()),
            },
        });
    }
    causes.truncate(apply::CAUSES_MAX);
    Err(causes.join("; "))
}
