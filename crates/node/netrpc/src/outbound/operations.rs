//! Operations.

use model::{
    ClusterHealth, DatacenterCoordinates, KeyringVerb, NewEvent, Operation, OperationResponse,
    Peers, RaftConfiguration, ServerRole, Uuid, parse_uuid,
};
use rpc::{CallError, OperateOptions};

use super::server::Server;
use super::{acl, errors, reads, replication, tokens};
use crate::codec::acl::ReplicationStatus;
use crate::codec::coordinate::{CoordinateUpdate, DatacenterMap};
use crate::codec::event::EventFireRequest;
use crate::codec::operator::{self, KeyringRequest, KeyringResponses, RemovePeerRequest};
use crate::codec::session::SessionIdRequest;
use crate::codec::{self, Empty, QueryOptions};

pub(super) async fn operate(
    server: &Server,
    operation: Operation,
    given: &OperateOptions,
) -> Result<OperationResponse, CallError> {
    use OperationResponse as R;
    let options = server.query_options(given);
    Ok(match operation {
        Operation::Probe => R::Role(role(server).await?),
        Operation::Peers => R::Peers(Peers {
            leader: server.call("Status.Leader", &options).await?,
            servers: server.call("Status.Peers", &options).await?,
            ids: Vec::new(),
        }),
        Operation::Datacenters => {
            R::Datacenters(server.call("Catalog.ListDatacenters", &Empty {}).await?)
        }
        Operation::DatacenterCoordinates => R::DatacenterCoordinates(coordinates(server).await?),
        Operation::UpdateCoordinate(it) => {
            let request =
                CoordinateUpdate { coordinate: *it, options: server.write_options(given) };
            server.send("Coordinate.Update", &request).await.map(|()| R::Nothing)?
        }
        Operation::SessionRenew(id) => {
            let request = SessionIdRequest { id, legacy_id: id, options };
            R::Session(reads::session_rows(server.call("Session.Renew", &request).await?)?.pop())
        }
        Operation::FireEvent(event) => R::Fired(fire(server, &event, options).await?),
        Operation::Keyring(verb) => keyring(server, &verb, false, options).await?,
        Operation::PoolKeyring { wan: false, verb } => {
            keyring(server, &verb, true, options).await?
        }
        Operation::RaftConfiguration => {
            let operator::RaftConfiguration { servers, index } =
                server.call("Operator.RaftGetConfiguration", &options).await?;
            let servers = servers.into_iter().map(Into::into).collect();
            R::RaftConfiguration(RaftConfiguration { servers, index })
        }
        Operation::RaftRemovePeer(peer) => {
            remove_peer(server, peer, given).await.map(|()| R::Nothing)?
        }
        Operation::AutopilotConfig => {
            R::AutopilotConfig(server.call("Operator.AutopilotGetConfiguration", &options).await?)
        }
        Operation::AutopilotHealth => {
            let it: operator::ClusterHealth =
                server.call("Operator.ServerHealth", &options).await?;
            R::AutopilotHealth(ClusterHealth {
                servers: it.servers.into_iter().map(Into::into).collect(),
            })
        }
        Operation::ResolveRules(datacenter) => {
            R::Policy(Box::new(Box::pin(tokens::resolve(server, datacenter, options)).await?))
        }
        Operation::AclVersion(known) => {
            let version = Box::pin(replication::next_version(server, known.as_deref(), options));
            R::AclVersion(Box::new(version.await?))
        }
        Operation::AclReplication => {
            let status: ReplicationStatus = server.call("ACL.ReplicationStatus", &options).await?;
            R::AclReplication(Box::new(status.into()))
        }
        Operation::Login(login) => R::Token(acl::login(server, *login, options.datacenter).await?),
        Operation::Logout => server.send("ACL.Logout", &options).await.map(|()| R::Nothing)?,
        Operation::TransferLeader(_) => return Err(server.unsupported("transfers of leadership")),
        Operation::KvReplication => return Err(server.unsupported("replicas of keys")),
        Operation::Takeover => return Err(server.unsupported("takeovers")),
        Operation::Upgrade => return Err(server.unsupported("steps of an upgrade")),
        Operation::Capacity => return Err(server.unsupported("reports of the capacity")),
        Operation::Top(_) => return Err(server.unsupported("samples of requests")),
        Operation::RecoveryStatus | Operation::AcknowledgeRecoveries => {
            return Err(server.unsupported("records of recoveries"));
        }
        Operation::Limits => return Err(server.unsupported("limits of lanes")),
        Operation::Backup(_) => return Err(server.unsupported("reports on backups")),
        Operation::RunExternalChecks(_) | Operation::UnattendedChecks => {
            return Err(server.unsupported("runners of external checks"));
        }
        Operation::CompareStates => return Err(server.unsupported("comparisons of states")),
        Operation::AclReplicationAcceptLoss => return Err(server.unsupported("retained tokens")),
        Operation::Trust(_) => return Err(server.unsupported("certificates and join tokens")),
        Operation::Revert(_) | Operation::Undo(_) | Operation::ReportArchives(_) => {
            return Err(server.unsupported("changes of history"));
        }
        Operation::ResolveToken
        | Operation::PoolKeyring { wan: true, .. }
        | Operation::BootstrapPromise { .. }
        | Operation::RequestDigests(_)
        | Operation::ReportDigests(_) => return Err(server.unsupported("requests between servers")),
    })
}

/// A leader with another address in the WAN pool passes for a follower, which only costs it its preference.
async fn role(server: &Server) -> Result<ServerRole, CallError> {
    let leader: String = server.call("Status.Leader", &Empty {}).await?;
    Ok(match leader.parse() {
        _ if leader.is_empty() => ServerRole::Leaderless,
        Ok(address) if server.address.address == address => ServerRole::Leader,
        Ok(_) | Err(_) => ServerRole::Follower,
    })
}

async fn coordinates(server: &Server) -> Result<Vec<DatacenterCoordinates>, CallError> {
    let maps: Vec<DatacenterMap> = server.call("Coordinate.ListDatacenters", &Empty {}).await?;
    let convert = |DatacenterMap { datacenter, coordinates, .. }| DatacenterCoordinates {
        datacenter,
        coordinates,
    };
    Ok(maps.into_iter().map(convert).collect())
}

async fn fire(server: &Server, event: &NewEvent, options: QueryOptions) -> Result<Uuid, CallError> {
    rpc::event::validate(event).map_err(errors::failed)?;
    let id = event.id.unwrap_or_else(|| Uuid::from_bytes(rand::random()));
    let payload = codec::encode(&event.with_id(id)).into();
    let request = EventFireRequest { name: event.name.clone(), payload, options };
    server.send("Internal.EventFire", &request).await.map(|()| id)
}

/// Runs an operation on all pools, or on the server's LAN pool alone.
async fn keyring(
    server: &Server,
    verb: &KeyringVerb,
    is_lan_only: bool,
    options: QueryOptions,
) -> Result<OperationResponse, CallError> {
    let request = KeyringRequest { forwarded: is_lan_only, ..KeyringRequest::new(verb, options) };
    let response: KeyringResponses = server.call("Internal.KeyringOperation", &request).await?;
    Ok(OperationResponse::Keyring(response.pools))
}

async fn remove_peer(
    server: &Server,
    peer: String,
    options: &OperateOptions,
) -> Result<(), CallError> {
    let request =
        RemovePeerRequest { options: server.write_options(options), ..Default::default() };
    if parse_uuid(peer.as_bytes()).is_some() {
        server.send("Operator.RaftRemovePeerByID", &RemovePeerRequest { id: peer, ..request }).await
    } else {
        let request = RemovePeerRequest { address: peer, ..request };
        server.send("Operator.RaftRemovePeerByAddress", &request).await
    }
}
