//! Probes the ports of servers, client agents and other datacenters, at the addresses that they advertise.

use std::net::SocketAddr;

use doctor::facts::{Clients, Observed, Port, Probe, RemoteServer};
use futures::FutureExt as _;
use futures::future::join_all;
use gossip::{Gossip, Member, Status};
use model::member_tags::{MemberTags, ROLE, SERVER};
use model::{Operation, OperationResponse, Peers};
use rand::seq::SliceRandom as _;
use rpc::{Hop, OperateOptions, Pool, Request, Response, RpcClient as _, ServerAddress};
use tokio::net::TcpStream;

use super::timeout::{TIMEOUT, bounded, on_thread};

/// The most client agents that one report covers.
const CLIENTS_MAX: usize = 16;

/// The most servers of other datacenters that one report covers.
const REMOTE_SERVERS_MAX: usize = 64;

/// A port counts as closed if this many datagrams in a row get no response.
const PINGS: u32 = 4;

fn outcome(to: &str, port: Port, address: SocketAddr, error: Option<String>) -> Probe {
    Probe { to: to.to_owned(), port, address: address.to_string(), error }
}

pub(super) fn rpc_address(member: &Member) -> Option<ServerAddress> {
    let tags = MemberTags::parse(&member.tags);
    Some(ServerAddress {
        address: tags.rpc_address(member.address.ip())?,
        node: member.name.clone(),
        datacenter: tags.datacenter?.to_owned(),
    })
}

/// Asks for a server's Raft configuration with a request that every release answers.
pub(super) async fn peers(pool: &Pool, server: &ServerAddress) -> Observed<Peers> {
    let request = Request::Operate(Operation::Peers, OperateOptions::default());
    match bounded(pool.call(server, Hop::First, request)).await? {
        Response::Operate(OperationResponse::Peers(peers)) => Ok(peers),
        _ => Err("unexpected response type".to_owned()),
    }
}

pub(super) async fn rpc_port(pool: &Pool, server: &ServerAddress) -> Probe {
    let error = bounded(pool.call(server, Hop::First, Request::Ping)).await.err();
    outcome(&server.node, Port::Rpc, server.address, error)
}

/// Probes a gossip port over TCP and UDP. Gossip does not accept the acks of a failed member, so that gets no ping.
pub(super) async fn gossip_port(gossip: &Gossip, member: &Member) -> Vec<Probe> {
    let udp = async {
        if member.status != Status::Alive {
            return None;
        }
        for _ in 0..PINGS {
            if gossip.ping(&member.name, TIMEOUT / PINGS).await {
                return Some(None);
            }
        }
        Some(Some(format!("no response to {PINGS} pings")))
    };
    let (tcp, udp) =
        tokio::join!(bounded(TcpStream::connect(member.address)).map(Result::err), udp);
    let results =
        [(Port::Gossip, tcp)].into_iter().chain(udp.map(|error| (Port::GossipUdp, error)));
    results.map(|(port, error)| outcome(&member.name, port, member.address, error)).collect()
}

/// Probes the client agent that has asked, and a random sample of the others. Returns `None` if there are none.
pub(super) async fn clients(
    gossip: &Gossip,
    unserved: server::Unserved,
    requester: &str,
) -> Option<Clients> {
    let snapshot = gossip.snapshot();
    let requester = requester.to_owned();
    let choose = move || {
        let mut members = snapshot.into_members();
        members.retain(|member| {
            member.status == Status::Alive && MemberTags::parse(&member.tags).is_client()
        });
        let alive = members.len();
        members.shuffle(&mut rand::rng());
        members.sort_by_key(|member| member.name != requester);
        members.truncate(CLIENTS_MAX);
        Ok((alive, members, unserved.names()))
    };
    let (alive, members, mut unserved) = on_thread(choose).await.ok()?;
    let probes: Vec<_> = members.iter().map(|member| gossip_port(gossip, member).boxed()).collect();
    let probes = join_all(probes).await.concat();
    let unserved_count = unserved.len();
    unserved.truncate(CLIENTS_MAX);
    (alive > 0).then_some(Clients { alive, probes, unserved, unserved_count })
}

/// Probes the servers of other datacenters that have not left the WAN pool.
pub(super) async fn remote_servers(pool: &Pool, wan: &Gossip, own: &str) -> Vec<RemoteServer> {
    let members = wan.members_tagged(ROLE, SERVER);
    let mut servers: Vec<_> = members
        .iter()
        .filter_map(|member| Some((member, rpc_address(member)?)))
        .filter(|(member, rpc)| {
            member.status != Status::Left && rpc.datacenter != own && !member.is_hashicorp
        })
        .collect();
    servers.sort_by_key(|(member, _)| member.status != Status::Alive);
    servers.truncate(REMOTE_SERVERS_MAX);
    let probes: Vec<_> = servers
        .into_iter()
        .map(|(member, rpc)| remote_server(pool, wan, member, rpc).boxed())
        .collect();
    join_all(probes).await
}

async fn remote_server(
    pool: &Pool,
    wan: &Gossip,
    member: &Member,
    rpc: ServerAddress,
) -> RemoteServer {
    let (peers, mut probes) = tokio::join!(peers(pool, &rpc), gossip_port(wan, member));
    let has_leader = peers.as_ref().is_ok_and(|peers| !peers.leader.is_empty());
    probes.insert(0, outcome(&member.name, Port::Rpc, rpc.address, peers.err()));
    RemoteServer { datacenter: rpc.datacenter, has_leader, probes }
}
