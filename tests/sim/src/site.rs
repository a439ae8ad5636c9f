//! A cluster's place among several datacenters: its name, its settings and its link to the WAN.
//!
//! Every datacenter has its own LAN, and all of them use the same LAN addresses and node names. A
//! request that is sent to the LAN address of a remote server therefore reaches a local one.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use gossip::Gossip;
use gossip::member_file::MemoryStorage;
use rpc::{Connect, Socket};
use tokio::time::sleep;

use crate::check::Violation;
use crate::history::datacenters::{DATACENTERS, Datacenter, name};
use crate::network::{Network, Process, pool_address, slot_at};
use crate::world::ServerHandle;

/// Number of servers in each datacenter.
pub(crate) const SERVERS: usize = 3;

/// Slots from this one on are in the WAN.
const FIRST_WAN_SLOT: usize = 100;

/// Interval between attempts to join the WAN pool.
const JOIN_INTERVAL: Duration = Duration::from_secs(2);

/// Returns a server's slot in the WAN.
pub(crate) fn wan_slot(datacenter: Datacenter, slot: usize) -> usize {
    FIRST_WAN_SLOT + 10 * datacenter + slot
}

/// The settings and WAN members of one datacenter's servers.
pub(crate) struct Site {
    pub(crate) datacenter: Datacenter,
    wan: Network,
    acl: server::Acl,
    kv_replication: Vec<server::KvReplication>,
    /// The WAN members that each server remembers over a restart.
    member_files: [Arc<MemoryStorage>; SERVERS],
    members: [Option<Gossip>; SERVERS],
    processes: [Option<Process>; SERVERS],
}

impl Site {
    pub(crate) fn new(
        datacenter: Datacenter,
        wan: Network,
        acl: server::Acl,
        kv_replication: Vec<server::KvReplication>,
    ) -> Self {
        let (member_files, members, processes) = Default::default();
        Self { datacenter, wan, acl, kv_replication, member_files, members, processes }
    }

    /// Starts a server's WAN member, and adapts the server's settings and dependencies.
    pub(crate) async fn prepare(
        &mut self,
        lan: &Process,
        config: &mut server::Config,
        dependencies: &mut server::Dependencies,
    ) -> Result<(), Violation> {
        let (slot, wan_slot) = (lan.slot, wan_slot(self.datacenter, lan.slot));
        config.datacenter = name(self.datacenter);
        config.advertise_address_wan = pool_address(wan_slot).ip();
        config.acl = self.acl.clone();
        config.kv_replication = self.kv_replication.clone();
        let member_name = format!("{}.{}", config.node_name, config.datacenter);
        let mut pool = gossip::Config::wan(member_name, pool_address(wan_slot));
        pool.seed = !config.seed.unwrap_or_default();
        pool.member_file = Some(self.member_files[slot].clone());
        let member = Gossip::start(pool, self.wan.pool_endpoint(wan_slot))
            .await
            .map_err(|error| Violation::new("a server can start", error.to_string()))?;
        self.members[slot] = Some(member.clone());
        dependencies.wan = Some(member);
        let wan = self.wan.start_process(wan_slot);
        self.processes[slot] = Some(wan.clone());
        dependencies.calls = Arc::new(lan.pool_over(Arc::new(Router { lan: lan.clone(), wan })));
        Ok(())
    }

    /// Makes a started server reachable. Only the first server has `retry_join_wan`; the others
    /// must follow by themselves.
    pub(crate) fn connect(&self, handle: &ServerHandle) {
        self.processes[handle.slot].iter().for_each(|it| it.listen(handle.server.serve()));
        let (0, Some(member)) = (handle.slot, self.members[0].clone()) else { return };
        let others = (0..DATACENTERS).filter(|other| *other != self.datacenter);
        let addresses: Vec<_> = others.map(|other| pool_address(wan_slot(other, 0))).collect();
        let exit = Arc::clone(&handle.exit);
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = exit.wait() => {}
                () = retry_join(&member, &addresses) => {}
            }
        });
    }

    /// Takes a server from the WAN in the way of `end`.
    pub(crate) fn disconnect(&mut self, slot: usize, end: fn(&Network, usize)) {
        end(&self.wan, wan_slot(self.datacenter, slot));
        self.members[slot] = None;
    }

    /// Discards the members that a server remembers, along with its disk.
    pub(crate) fn wipe(&mut self, slot: usize) {
        self.member_files[slot] = Arc::default();
    }

    /// Returns the WAN members of the running servers.
    pub(crate) fn members(&self) -> impl Iterator<Item = &Gossip> {
        self.members.iter().flatten()
    }

    /// Returns the names of the WAN members that a server considers alive.
    pub(crate) fn alive_members(&self, slot: usize) -> Vec<String> {
        let members = self.members[slot].iter().flat_map(Gossip::members);
        let alive = members.filter(|member| member.status == gossip::Status::Alive);
        alive.map(|member| member.name).collect()
    }
}

/// Joins a pool at these addresses, however long that takes.
pub(crate) async fn retry_join(member: &Gossip, addresses: &[SocketAddr]) {
    while member.join(addresses, false).await.reached == 0 {
        sleep(JOIN_INTERVAL).await;
    }
}

/// Opens each connection in the network that its address belongs to.
#[derive(Debug)]
struct Router {
    lan: Process,
    wan: Process,
}

impl Connect for Router {
    fn connect<'a>(
        &'a self,
        address: SocketAddr,
        datacenter: &'a str,
    ) -> BoxFuture<'a, Result<Box<dyn Socket>, String>> {
        let is_wan = slot_at(address) >= Some(FIRST_WAN_SLOT);
        if is_wan { &self.wan } else { &self.lan }.connect(address, datacenter)
    }
}
