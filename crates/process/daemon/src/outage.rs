//! Notices when a server has no leader, or a client agent no server, and reports it in gauges, the log and a channel.
//!
//! This polls, because the loss of a quorum is no event: with pre-vote, the remaining servers begin no election.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use doctor::Severity;
use examiner::Examiner;
use futures::FutureExt as _;
use identity::revocations::Notice;
use locks::watch;
use model::Text;
use runtime::gauges::{self, to_f64};
use tokio::time::Instant;

use crate::role::Role;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Shorter gaps are ordinary elections and joins.
const GRACE: Duration = Duration::from_secs(5);

/// The least time from the report of an outage to its first diagnosis. A join through silent addresses has failed by then.
const DIAGNOSIS_DELAY: Duration = Duration::from_secs(10);

/// The time between two diagnoses of one outage, and the most findings of each in the log.
const DIAGNOSIS_INTERVAL: Duration = Duration::from_secs(5 * 60);
const FINDINGS_MAX: usize = 10;

/// Why this agent cannot serve requests that need the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outage {
    NoLeader,
    NoServers,
    Revoked,
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoLeader => "no leader",
            Self::NoServers => "no known server",
            Self::Revoked => "this node is revoked",
        })
    }
}

/// This agent's contact with the servers.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Contact {
    Server { is_leader: bool, has_leader: bool, is_disk_full: bool },
    Client { known_servers: usize },
}

impl Contact {
    fn of(role: &Role) -> Self {
        match role {
            Role::Server(server) => {
                let status = server.status();
                Self::Server {
                    is_leader: status.is_leader,
                    has_leader: status.log.leader.is_some(),
                    is_disk_full: server.consensus().space() != consensus::Space::Ample,
                }
            }
            Role::Client(remote) => Self::Client { known_servers: remote.servers().all().len() },
        }
    }

    fn outage(self) -> Option<Outage> {
        match self {
            Self::Server { has_leader, .. } => (!has_leader).then_some(Outage::NoLeader),
            Self::Client { known_servers } => (known_servers == 0).then_some(Outage::NoServers),
        }
    }
}

/// Publishes each outage that outlasts [`GRACE`], and its end. Never returns.
pub(crate) async fn watch(
    role: Role,
    revocation: Notice,
    published: watch::Sender<Option<Outage>>,
) {
    let mut exported = None;
    let mut last_served = Instant::now();
    loop {
        let contact = Contact::of(&role);
        let now = Instant::now();
        // Each value is also sent to statsd, so unchanged ones keep the pace of the other gauges.
        if exported.is_none_or(|(shown, at)| shown != contact || now >= at + gauges::INTERVAL) {
            export(contact, &role);
            exported = Some((contact, now));
        }
        let before = *published.borrow();
        let gap = now - last_served;
        let outage = contact.outage().filter(|_| gap >= GRACE);
        let outage = revocation.is_shown().then_some(Outage::Revoked).or(outage);
        if outage != before {
            log_change(before, outage, gap.as_secs());
            published.send_replace(outage);
        }
        if contact.outage().is_none() {
            last_served = now;
        }
        scheduler::grid::sleep(POLL_INTERVAL).await;
    }
}

/// Logs the doctor's findings while an outage lasts.
///
/// An operator often can't ask for them then, because no server resolves the token of the request.
pub(crate) async fn log_causes(
    mut outage: watch::Receiver<Option<Outage>>,
    examiner: Arc<Examiner>,
) {
    // A revocation is in the log already, with its remedy.
    let is_unexplained =
        |outage: &Option<Outage>| outage.is_some_and(|kind| kind != Outage::Revoked);
    while outage.wait_for(is_unexplained).await.is_ok() {
        let diagnose = async {
            // All agents lose their servers together, and must not probe them together.
            tokio::time::sleep(DIAGNOSIS_DELAY.mul_f64(rand::random_range(1.0..2.0))).await;
            loop {
                let findings = examiner.diagnose(Text::default()).boxed().await;
                let faults =
                    findings.iter().filter(|finding| finding.severity <= Severity::Warning);
                for finding in faults.take(FINDINGS_MAX) {
                    tracing::warn!("doctor: {finding}");
                }
                tokio::time::sleep(DIAGNOSIS_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            _ = outage.wait_for(|outage| !is_unexplained(outage)) => {}
            () = diagnose => {}
        }
    }
}

fn export(contact: Contact, role: &Role) {
    match contact {
        Contact::Server { is_leader, has_leader, is_disk_full } => {
            metrics::gauge!("raft.diskFull").set(f64::from(is_disk_full));
            metrics::gauge!("raft.isLeader").set(f64::from(is_leader));
            metrics::gauge!("consul.server.isLeader").set(f64::from(is_leader));
            metrics::gauge!("raft.hasLeader").set(f64::from(has_leader));
        }
        Contact::Client { known_servers } => {
            metrics::gauge!("consul.client.known_servers").set(to_f64(known_servers));
        }
    }
    if let Role::Server(server) = role
        && let Some(ago) = server.consensus().last_contact()
    {
        metrics::gauge!("raft.lastContact").set(ago.as_secs_f64() * 1000.0);
    }
}

fn log_change(before: Option<Outage>, now: Option<Outage>, seconds: u64) {
    match (before, now) {
        // A revocation is in the log already, with its remedy.
        (None, None) | (_, Some(Outage::Revoked)) => {}
        (_, Some(outage)) => {
            tracing::warn!(
                "{outage} for {seconds} s; `consul doctor` says why, and so will this log if it lasts"
            )
        }
        (Some(outage), None) => tracing::info!("recovered after {seconds} s with {outage}"),
    }
}
