//! The methods of `Status` and `Operator`, and `Internal.KeyringOperation`.

use std::collections::BTreeMap;

use model::{
    AutopilotSet, CatalogUsage, Command, CommandResponse, Error, KeyringVerb, RaftServer, operation,
};
use rpc::{Meta, OperateOptions, WithMeta};

use super::call::{Call, Reply};
use crate::HashicorpRelease;
use crate::codec::operator::{
    AutopilotSetRequest, AutopilotState, ClusterHealth, KeyringRequest, KeyringResponses,
    RaftConfiguration, RemovePeerRequest, UsageReport, UsageRequest,
};
use crate::codec::{Empty, QueryOptions, encode, non_empty};

pub(super) async fn leader(call: Call<'_>, options: QueryOptions) -> Reply {
    Ok(encode(&call.operate(operation::Peers, &options).await?.leader))
}

pub(super) async fn peers(call: Call<'_>, options: QueryOptions) -> Reply {
    Ok(encode(&call.operate(operation::Peers, &options).await?.servers))
}

/// Lets the address of a server be its id for callers that know no other.
fn adapt_id(call: Call<'_>, server: &mut RaftServer) {
    if call.release == HashicorpRelease::Before1_0 {
        server.node_id.clear();
    }
}

pub(super) async fn raft_configuration(call: Call<'_>, options: QueryOptions) -> Reply {
    let mut found = call.operate(operation::RaftConfiguration, &options).await?;
    found.servers.iter_mut().for_each(|server| adapt_id(call, server));
    let servers = found.servers.into_iter().map(Into::into).collect();
    Ok(encode(&RaftConfiguration { servers, index: found.index }))
}

pub(super) async fn remove_peer(call: Call<'_>, request: RemovePeerRequest) -> Reply {
    let server = non_empty(request.id).unwrap_or(request.address);
    call.operate(operation::RaftRemovePeer(server), &request.options).await?;
    Ok(encode(&Empty {}))
}

pub(super) async fn autopilot(call: Call<'_>, options: QueryOptions) -> Reply {
    Ok(encode(&call.operate(operation::AutopilotConfig, &options).await?))
}

pub(super) async fn set_autopilot(call: Call<'_>, request: AutopilotSetRequest) -> Reply {
    let cas = request.is_cas.then_some(request.config.modify_index);
    let current = call.operate(operation::AutopilotConfig, &request.options).await?;
    let config = request.config.written_back_over(&current);
    let command = Command::AutopilotSet(Box::new(AutopilotSet { config, cas }));
    Ok(encode(&(call.write(command, request.options).await? == CommandResponse::Applied(true))))
}

async fn read_health(call: Call<'_>, options: QueryOptions) -> Result<model::ClusterHealth, Error> {
    let options = OperateOptions { stale: false, ..(&options).into() };
    let mut health = call.operate(operation::AutopilotHealth, options).await?;
    health.servers.iter_mut().for_each(|it| adapt_id(call, &mut it.server));
    Ok(health)
}

pub(super) async fn server_health(call: Call<'_>, options: QueryOptions) -> Reply {
    let health = read_health(call, options).await?;
    Ok(encode(&ClusterHealth {
        healthy: health.is_healthy(),
        failure_tolerance: health.failure_tolerance(),
        servers: health.servers.into_iter().map(Into::into).collect(),
    }))
}

pub(super) async fn autopilot_state(call: Call<'_>, options: QueryOptions) -> Reply {
    Ok(encode(&AutopilotState::from(read_health(call, options).await?)))
}

pub(super) async fn usage(call: Call<'_>, request: UsageRequest) -> Reply {
    let UsageRequest { is_global, options } = request;
    let WithMeta { response, meta } = call.read(CatalogUsage, &options).await?;
    let mut usage = BTreeMap::from([(call.datacenter(&options.datacenter), response.into())]);
    let mut others = if is_global {
        call.cluster().datacenters().await?.unwrap_or_default()
    } else {
        Vec::new()
    };
    others.retain(|name| !usage.contains_key(name));
    for datacenter in others {
        let options = QueryOptions { datacenter, index: 0, ..options.clone() };
        // As HashiCorp's servers do, it leaves out a datacenter that doesn't answer.
        if let Ok(found) = call.read(CatalogUsage, &options).await {
            usage.insert(options.datacenter, found.response.into());
        }
    }
    Ok(encode(&UsageReport { usage, meta }))
}

pub(super) async fn keyring(call: Call<'_>, request: KeyringRequest) -> Reply {
    let verb = request.to_verb()?;
    if request.local_only && verb != KeyringVerb::List {
        return Err(Error::invalid(
            "argument error: LocalOnly can only be used for List operations",
        ));
    }
    // The receiver runs it, whatever datacenter it names.
    let options = OperateOptions { token: request.options.token, ..OperateOptions::default() };
    let result = if request.forwarded || request.local_only {
        call.operate(operation::PoolKeyring { wan: false, verb: verb.clone() }, options).await
    } else {
        call.operate(operation::Keyring(verb.clone()), options).await
    };
    let is_plain = call.release == HashicorpRelease::Since1_0;
    let pools = result.map_err(|it| if is_plain { it } else { verb.original_denial(it) })?;
    Ok(encode(&KeyringResponses { pools, meta: Meta::default() }))
}
