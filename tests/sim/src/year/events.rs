//! What happens in a week: machines come, go, are cloned, stolen and switched off, and the operator replaces secrets.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use authority::{PrivateKey, join_token};
use futures::future::try_join_all;
use gossip::Status;
use model::trust::{JoinRole, NewJoinToken, TrustRequest};
use model::{AclOp, Command, Session, TokenList};
use rand::RngExt;
use rand::seq::IndexedRandom as _;
use tokio::time::{Instant, sleep};

use super::Year;
use super::fleet::{DAY, PRIMARY, SECONDARY, server_slots};
use super::machine::Host;
use crate::check::Violation;
use crate::world::within;

/// The most client agents that run or will return, and the fewest.
const CLIENTS_MAX: usize = 6;
const CLIENTS_MIN: usize = 2;

/// How long a leader needs to notice a departure and to record it.
const NOTICED_WITHIN: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    /// A new client agent joins, and another one is refused.
    ScaleOut,
    /// One leaves or vanishes for good.
    ScaleIn,
    /// Machines come from one image, which was taken before or after its machine joined.
    Clone,
    /// A client agent is revoked. It may run or be off, and a successor may take its name.
    Revoke,
    /// A revoked machine is switched on.
    Thief,
    Rotate,
    /// The token of a node, or the replication token, is deleted.
    DeleteToken,
    /// The admin token or the replication token is replaced.
    ReplaceToken,
    /// A machine restarts.
    Restart,
    ClientOff,
    ServerOff,
    FullDisk,
    Partition,
}

const EVENTS: [Event; 13] = [
    Event::ScaleOut,
    Event::ScaleIn,
    Event::Clone,
    Event::Revoke,
    Event::Thief,
    Event::Rotate,
    Event::DeleteToken,
    Event::ReplaceToken,
    Event::Restart,
    Event::ClientOff,
    Event::ServerOff,
    Event::FullDisk,
    Event::Partition,
];

/// A fault that lasts for weeks or months.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// The machine in this slot is off.
    Off(usize),
    /// It can't write its identity.
    FullDisk(usize),
    /// The datacenters can't reach each other.
    Partition,
}

impl Year {
    /// Draws a subset of the events, so that common ones don't mask rare combinations.
    pub(super) fn draw_events(&mut self) -> Vec<Event> {
        let kinds = Vec::from_iter(EVENTS.into_iter().filter(|_| self.rng.random_bool(0.7)));
        self.fleet.world.record("plan", || format!("{kinds:?}"));
        kinds
    }

    /// Lets one of these events happen, in most weeks.
    pub(super) async fn let_happen(&mut self, kinds: &[Event]) -> Result<(), Violation> {
        let drawn = kinds.choose(&mut self.rng).copied();
        let Some(event) = drawn.filter(|_| self.rng.random_bool(0.7)) else { return Ok(()) };
        let is_second = self.is_reachable(SECONDARY) && self.rng.random_ratio(1, 3);
        let datacenter = if is_second { SECONDARY } else { PRIMARY };
        let clients = self.rightful(|it| !it.is_server);
        let local = self.choose(|it| !it.is_server && it.datacenter == datacenter);
        match (event, local) {
            (Event::ScaleOut, _) if clients.len() < CLIENTS_MAX => {
                Box::pin(self.scale_out(datacenter)).await?;
            }
            (Event::ScaleIn, Some(host)) if clients.len() > CLIENTS_MIN => {
                self.scale_in(&host).await;
            }
            (Event::Clone, Some(host)) if clients.len() < CLIENTS_MAX => {
                Box::pin(self.clone_machine(&host)).await?;
            }
            (Event::Revoke, Some(host)) => {
                Box::pin(self.revoke(&host)).await?;
                if clients.len() <= CLIENTS_MIN || self.rng.random_bool(0.4) {
                    let successor = Host { name: host.name.clone(), ..self.new_host(datacenter) };
                    self.add(successor).await?;
                }
            }
            (Event::Thief, _) => {
                let revoked = self.machines.iter().filter(|(_, it)| it.host.is_revoked());
                let slots = Vec::from_iter(revoked.map(|(slot, _)| *slot));
                if let Some(slot) = slots.choose(&mut self.rng).copied() {
                    self.start(slot).await?;
                }
            }
            (Event::Rotate, _) => self.request("rotations", TrustRequest::Rotate).await,
            (Event::DeleteToken, _) => self.delete_token(datacenter).await,
            (Event::ReplaceToken, _) if is_second => {
                let request = TrustRequest::ReplaceReplicationToken(SECONDARY.to_owned());
                self.request("replaced replication tokens", request).await;
            }
            (Event::ReplaceToken, _) => {
                self.request("replaced admin tokens", TrustRequest::ReplaceAdminToken).await;
            }
            (Event::Restart, _) => self.restart().await?,
            (Event::ClientOff, Some(host)) => self.switch_off(&host).await,
            (Event::ServerOff, _) => {
                if let Some(host) = self.choose(|it| it.is_server && it.datacenter == datacenter) {
                    self.switch_off(&host).await;
                }
            }
            (Event::FullDisk, _) => {
                if let Some(host) = self.choose(|_| true) {
                    self.begin(Fault::FullDisk(host.slot));
                }
            }
            (Event::Partition, _) => self.begin(Fault::Partition),
            _ => {}
        }
        Ok(())
    }

    /// Returns the chosen ones of the machines that are neither revoked nor gone for good.
    pub(super) fn rightful(&self, is_chosen: impl Fn(&Host) -> bool) -> Vec<Arc<Host>> {
        let hosts = self.machines.values().map(|it| &it.host);
        let hosts = hosts.filter(|it| !it.is_revoked() && !self.departed.contains_key(&it.slot));
        hosts.filter(|it| is_chosen(it)).cloned().collect()
    }

    fn choose(&mut self, is_chosen: impl Fn(&Host) -> bool) -> Option<Arc<Host>> {
        self.rightful(is_chosen).choose(&mut self.rng).cloned()
    }

    pub(super) fn has(&self, fault: Fault) -> bool {
        self.faults.iter().any(|(it, _)| *it == fault)
    }

    pub(super) fn has_all_servers(&self, datacenter: &str) -> bool {
        server_slots(datacenter).all(|slot| !self.has(Fault::Off(slot)))
    }

    /// Returns whether a datacenter has a majority, and contact with the primary one.
    pub(super) fn is_reachable(&self, datacenter: &str) -> bool {
        datacenter == PRIMARY || (self.has_all_servers(datacenter) && !self.has(Fault::Partition))
    }

    /// Begins a fault of up to half a year, unless it lasts already.
    fn begin(&mut self, fault: Fault) {
        if self.has(fault) {
            return;
        }
        let end = self.fleet.calendar.week() + self.rng.random_range(2..=26);
        self.faults.push((fault, end));
        let case = match fault {
            Fault::Off(slot) if self.machines[&slot].host.is_server => "servers off",
            Fault::Off(_) => "clients off",
            Fault::FullDisk(slot) => {
                self.machines[&slot].disk.lock().is_full = true;
                "full disks"
            }
            Fault::Partition => {
                for network in [&self.fleet.world.network, &self.fleet.wan] {
                    for near in server_slots(PRIMARY) {
                        for far in server_slots(SECONDARY) {
                            network.cut(near, far);
                            network.cut(far, near);
                        }
                    }
                }
                "partitions"
            }
        };
        self.fleet.note(case, || format!("{fault:?} until week {end}"));
    }

    /// Ends the faults that last until this week.
    pub(super) async fn end_faults(&mut self, week: u64) -> Result<(), Violation> {
        while let Some(at) = self.faults.iter().position(|(_, end)| *end <= week) {
            let (fault, _) = self.faults.remove(at);
            self.fleet.world.record("ends", || format!("{fault:?}"));
            match fault {
                Fault::Off(slot) if server_slots(PRIMARY).contains(&slot) => {
                    self.bring_back_server(slot).await?;
                }
                Fault::Off(slot) if self.departed.contains_key(&slot) => {}
                Fault::Off(slot) => self.start(slot).await?,
                Fault::FullDisk(slot) => self.machines[&slot].disk.lock().is_full = false,
                Fault::Partition => {
                    self.fleet.world.network.heal();
                    self.fleet.wan.heal();
                }
            }
        }
        Ok(())
    }

    /// Starts a server that was off. If it still votes, another one may fail first, so that no leader helps it.
    async fn bring_back_server(&mut self, slot: usize) -> Result<(), Violation> {
        let votes = self.fleet.voters(PRIMARY).is_ok_and(|it| it.len() == 3);
        let other = self.choose(|it| it.is_server && it.datacenter == PRIMARY && it.slot != slot);
        let Some(other) = other.filter(|_| votes && self.rng.random_bool(0.6)) else {
            return self.start(slot).await;
        };
        self.power_off(&other).await;
        self.start(slot).await?;
        self.fleet.expect_leader().await?;
        self.fleet.note("majorities with a returned voter", || format!("slot {slot}"));
        self.start(other.slot).await
    }

    /// Cuts a machine's power. A server forgets the members that have just gone.
    async fn power_off(&mut self, host: &Host) {
        if host.is_server {
            let recent = self.departed.iter().filter(|(slot, at)| {
                at.elapsed() < NOTICED_WITHIN
                    && self.machines[*slot].host.datacenter == host.datacenter
            });
            self.unwitnessed.extend(recent.map(|(slot, _)| *slot));
        }
        self.stop(host.slot).await;
    }

    /// Returns whether a machine runs, and is not needed for the majority of the primary datacenter.
    fn may_stop(&self, host: &Host) -> bool {
        let is_spare = || {
            self.has_all_servers(PRIMARY)
                && self.fleet.voters(PRIMARY).is_ok_and(|it| it.len() == 3)
        };
        !self.has(Fault::Off(host.slot))
            && (!server_slots(PRIMARY).contains(&host.slot) || is_spare())
    }

    async fn switch_off(&mut self, host: &Host) {
        if self.may_stop(host) {
            self.begin(Fault::Off(host.slot));
            self.power_off(host).await;
        }
    }

    async fn restart(&mut self) -> Result<(), Violation> {
        let Some(host) = self.choose(|_| true).filter(|it| self.may_stop(it)) else {
            return Ok(());
        };
        self.power_off(&host).await;
        sleep(Duration::from_millis(self.rng.random_range(0..1_000))).await;
        self.start(host.slot).await
    }

    /// Lets two machines try a join token that is revoked or has expired, and then compete for one with a single use.
    async fn scale_out(&mut self, datacenter: &'static str) -> Result<(), Violation> {
        let hosts = [(); 2].map(|()| self.new_host(datacenter));
        let fleet = self.fleet.clone();
        let apply = async |token| {
            try_join_all(hosts.iter().map(|it| fleet.apply(it, datacenter, token))).await
        };
        let is_revoked = self.rng.random_bool(0.5);
        let ttl = if is_revoked { DAY } else { Duration::from_secs(1) };
        let ended = NewJoinToken { ttl, ..NewJoinToken::default() };
        let ended = fleet.create_token(datacenter, ended).await?;
        if is_revoked {
            let id = join_token::id(&ended.secret);
            fleet.revoke(datacenter, TrustRequest::RevokeJoinToken(id)).await?;
        } else {
            sleep(ttl).await;
        }
        let case = if is_revoked { "revoked join tokens" } else { "expired join tokens" };
        fleet.note(case, String::new);
        if apply(&ended).await?.iter().any(Result::is_ok) {
            return Err(Violation::new("a join token that has ended admits nobody", case));
        }

        let once = NewJoinToken { ttl: DAY, uses: Some(1), ..NewJoinToken::default() };
        let once = fleet.create_token(datacenter, once).await?;
        let answers = apply(&once).await?;
        let admitted =
            hosts.into_iter().zip(answers).filter_map(|(host, it)| Some((host, it.ok()?)));
        let [(host, credentials)] =
            Vec::from_iter(admitted).try_into().map_err(|all: Vec<_>| {
                let what = format!("{} machines are admitted", all.len());
                Violation::new("a join token with one use admits one node", what)
            })?;
        fleet.note("joins", || host.name.clone());
        self.install(host, credentials).await
    }

    async fn scale_in(&mut self, host: &Host) {
        let seen = self.fleet.leader(host.datacenter).ok().and_then(|it| it.lan.member(&host.name));
        if seen.is_none_or(|it| it.status != Status::Alive) {
            self.unwitnessed.push(host.slot);
        }
        if let Some(agent) = self.fleet.agent(host.slot).filter(|_| self.rng.random_bool(0.5)) {
            agent.lan.leave().await;
        }
        self.stop(host.slot).await;
        self.departed.insert(host.slot, Instant::now());
        self.fleet.note("departures", || host.name.clone());
    }

    /// Lets machines with one key apply at the same time. Each that is refused makes a key of its own.
    async fn clone_machine(&mut self, original: &Host) -> Result<(), Violation> {
        let (datacenter, has_joined) = (original.datacenter, self.rng.random_bool(0.5));
        let key =
            if has_joined { Arc::clone(&original.key) } else { Arc::new(PrivateKey::generate()) };
        let copy = |_| Host { key: Arc::clone(&key), ..self.new_host(datacenter) };
        let hosts = Vec::from_iter((usize::from(has_joined)..2).map(copy));
        let token = self.fleet.invite(datacenter, JoinRole::Client).await?;
        let applications = hosts.iter().map(|it| self.fleet.apply(it, datacenter, &token));
        let answers = try_join_all(applications).await?;
        let admitted = answers.iter().filter(|it| it.is_ok()).count();
        if usize::from(has_joined) + admitted != 1 {
            let what =
                format!("{admitted} clones are admitted; their image has joined: {has_joined}");
            return Err(Violation::new("one key has one name", what));
        }
        for (host, answer) in hosts.into_iter().zip(answers) {
            self.fleet.note("clones", || host.name.clone());
            match answer {
                Ok(credentials) => self.install(host, credentials).await?,
                Err(_) => self.add(Host::new(host.slot, host.name, datacenter)).await?,
            }
        }
        Ok(())
    }

    /// Revokes a node that has a session, if it is in the catalog.
    async fn revoke(&self, host: &Host) -> Result<(), Violation> {
        let (fleet, datacenter) = (&self.fleet, host.datacenter);
        let session = Session { node: host.name.as_str().into(), ..Session::default() };
        if fleet.write(datacenter, Command::SessionCreate(Box::new(session))).await.is_ok() {
            fleet.note("sessions of revoked nodes", || host.name.clone());
        }
        fleet.revoke(datacenter, TrustRequest::RevokeNode(host.name.clone())).await?;
        host.is_revoked.store(true, Ordering::Relaxed);
        fleet.note("revocations", || host.name.clone());
        within(5, "a revocation evicts", async || fleet.check_eviction(host).await).await
    }

    /// Sends the primary datacenter a request that it may refuse.
    async fn request(&self, case: &str, request: TrustRequest) {
        match self.fleet.ask(PRIMARY, request).await {
            Ok(_) => self.fleet.note(case, String::new),
            Err(error) => self.fleet.world.record("refused", || format!("{case}: {error}")),
        }
    }

    /// Deletes one of the tokens that a datacenter's authority has issued, unless a request fails.
    async fn delete_token(&mut self, datacenter: &str) {
        let Ok(table) = self.fleet.leader(datacenter).map(|it| it.table()) else { return };
        let Ok(tokens) = self.fleet.read(datacenter, TokenList).await else { return };
        let issued = table.nodes().filter_map(|row| {
            Some((&row.node, tokens.iter().find(|it| it.secret == row.token)?.details.accessor))
        });
        let Some((name, accessor)) = Vec::from_iter(issued).choose(&mut self.rng).copied() else {
            return;
        };
        let delete = Command::Acl(Box::new(AclOp::TokenDelete(accessor)));
        if self.fleet.write(datacenter, delete).await.is_ok() {
            self.fleet.note("deleted tokens", || name.clone());
        }
    }
}
