//! The requests to the cluster's certificate authority. `authority` decides, and this module reads and proposes.

mod applications;
pub(crate) mod datacenters;
pub(crate) mod departures;
pub(crate) mod dns;
pub(crate) mod duty;
pub(crate) mod eviction;
pub(crate) mod gossip_keys;
mod join_tokens;
pub(crate) mod keyring;
pub(crate) mod recoveries;
mod tokens;

use std::sync::Arc;
use std::time::Duration;

use gossip::Status;
use model::member_tags::MemberTags;
use model::trust::{
    Authority, ClusterSettings, Roots, RootsVersion, TrustChange, TrustRequest, TrustResponse,
    TrustRow, TrustStatus,
};
use model::{Command, CommandResponse, Error, Text, TokenId};
use rpc::Consistency;
use state::TrustTable;
use state::archive::MeshAuthority;

use self::eviction::TokenChoice;
use crate::access::Resolver;
use crate::datacenters::Datacenters;
use crate::generation::Generations;
use crate::leadership::LeaderTracker;
use crate::local::LocalServer;
use crate::local::config::TrustConfig;
use crate::proposer::Proposer;
use crate::proposer::node_locks::NodeLocks;
use crate::proposer::stamp::Author;

/// What the requests and duties of the authority work with.
pub(crate) struct Trust {
    local: Arc<LocalServer>,
    leadership: Arc<LeaderTracker>,
    generations: Arc<Generations>,
    datacenters: Arc<Datacenters>,
    resolver: Arc<Resolver>,
    proposer: Arc<Proposer>,
    key_replacement: gossip_keys::ReplacementProgress,
    recovery_problems: recoveries::Problems,
    /// Orders the joins with tokens whose uses are counted.
    counted_joins: tokio::sync::Mutex<()>,
    /// Orders the joins with one key, by its hash.
    key_locks: NodeLocks,
}

impl Trust {
    pub(crate) fn new(
        local: Arc<LocalServer>,
        leadership: Arc<LeaderTracker>,
        generations: Arc<Generations>,
        datacenters: Arc<Datacenters>,
        resolver: Arc<Resolver>,
        proposer: Arc<Proposer>,
    ) -> Self {
        Self {
            local,
            leadership,
            generations,
            datacenters,
            resolver,
            proposer,
            key_replacement: gossip_keys::ReplacementProgress::default(),
            recovery_problems: recoveries::Problems::new(),
            counted_joins: tokio::sync::Mutex::default(),
            key_locks: NodeLocks::new(),
        }
    }
}

/// Executes an authorized request. All but [`TrustRequest::Roots`] need the leader.
pub(crate) async fn execute(
    trust: &Trust,
    request: &TrustRequest,
    token: &Text,
) -> Result<TrustResponse, Error> {
    let local = &*trust.local;
    if *request != TrustRequest::Roots {
        // A deposed leader may have missed a revocation.
        trust.leadership.ensure_consistency(Consistency::Default).await?;
    }
    let view = local.state.view();
    let (table, author) =
        (view.trust().clone(), Author::current(trust.resolver.accessor(&view, token)));
    drop(view);
    let mut change = TrustChange::default();
    match request {
        TrustRequest::Roots => {
            let saved = &local.config.trust.saved_roots;
            let stored = authority(local, &table).ok().map(|it| &it.roots);
            let newest = stored.filter(|it| it.version() >= saved.version()).unwrap_or(saved);
            return Ok(TrustResponse::Roots(newest.clone()));
        }
        TrustRequest::Apply(signed) => {
            return applications::answer(trust, signed)
                .await
                .map(|it| TrustResponse::Issued(Box::new(it)));
        }
        TrustRequest::SignRequest(pem) => {
            let signed = applications::sign_request(trust, pem, token, &author).await?;
            return Ok(TrustResponse::Signed(Box::new(signed)));
        }
        TrustRequest::ReplaceAdminToken => {
            return tokens::replace_admin(trust, &author).await.map(TrustResponse::Token);
        }
        TrustRequest::ReplaceReplicationToken(datacenter) => {
            let replaced = Box::pin(tokens::replace_replication(trust, &author, datacenter));
            return replaced.await.map(|()| TrustResponse::Done);
        }
        TrustRequest::UseReplicationToken(secret) => {
            let stored = tokens::use_replication(trust, &author, secret);
            return stored.await.map(|()| TrustResponse::Done);
        }
        TrustRequest::Status => return status(trust).map(TrustResponse::Status),
        TrustRequest::GossipKeys(report) => {
            return gossip_keys::answer(trust, report).await.map(TrustResponse::GossipKeys);
        }
        TrustRequest::Export => {
            return authority(local, &table).cloned().map(TrustResponse::Authority);
        }
        TrustRequest::CreateJoinToken(wanted) => {
            let (token, text) = Box::pin(join_tokens::create(trust, &author, wanted)).await?;
            return Ok(TrustResponse::JoinToken(token, text));
        }
        TrustRequest::RevokeJoinToken(id) => join_tokens::revoke(&table, *id, &mut change)?,
        TrustRequest::JoinAddresses => {
            return Ok(TrustResponse::JoinAddresses(cluster(local, &table)?.addresses.clone()));
        }
        TrustRequest::SetJoinAddresses(addresses) => {
            Box::pin(join_tokens::set_addresses(trust, &author, addresses)).await?;
            return Ok(TrustResponse::JoinAddresses(addresses.clone()));
        }
        TrustRequest::RevokeNode(name) => {
            return Box::pin(revoke_node(trust, &author, name, TokenChoice::Unmade)).await;
        }
        TrustRequest::RevokeNodeOnly(name) => {
            return Box::pin(revoke_node(trust, &author, name, TokenChoice::Keep)).await;
        }
        TrustRequest::RevokeNodeAndToken(name) => {
            return Box::pin(revoke_node(trust, &author, name, TokenChoice::Revoke)).await;
        }
        TrustRequest::Rotate => {
            let before = rotatable(local, &table)?;
            let after =
                authority::roots::rotate(Some(before), local.clock.now_ms()).map_err(internal)?;
            change.put(Some(TrustRow::Authority(before.clone())), TrustRow::Authority(after));
        }
    }
    commit(trust, &author, change).await?;
    status(trust).map(TrustResponse::Status)
}

/// Bars a node, and evicts it. For a node that is barred already, it does what is left.
async fn revoke_node(
    trust: &Trust,
    author: &Author,
    name: &str,
    choice: TokenChoice,
) -> Result<TrustResponse, Error> {
    let local = &*trust.local;
    // A join that counts a use of the token would invalidate the change.
    let turn = trust.counted_joins.lock().await;
    let table = local.state.view().trust().clone();
    let mut change = TrustChange::default();
    let was_enrolled = !table.is_barred(name);
    if was_enrolled {
        eviction::revoke(local, &table, name, &mut change)?;
    }
    eviction::settle_join_tokens(&table, name, choice, local.clock.now_ms(), &mut change)?;
    // The leader that has revoked it may have had a release that keeps the gossip key.
    let is_key_due = || gossip_keys::status(trust, &table).is_some_and(|key| !key.is_running);
    if was_enrolled || is_key_due() {
        gossip_keys::commit_revocation(trust, author, change).await?;
    } else if !change.rows.is_empty() {
        commit(trust, author, change).await?;
    }
    drop(turn);
    eviction::evict(trust, author, name, was_enrolled).await?;
    status(trust).map(TrustResponse::Status)
}

/// Returns the table of the authority as soon as it differs from `known`.
pub(crate) async fn changed(state: &state::StoreReader, known: &TrustTable) -> TrustTable {
    loop {
        let mut subscription = {
            let (view, mut watch) = (state.view(), state::WatchSet::enabled());
            if !view.trust().is_same(known) {
                return view.trust().clone();
            }
            view.acl_index(&mut watch);
            state.subscribe(&view, &watch)
        };
        subscription.changed().await;
    }
}

fn internal(error: authority::Error) -> Error {
    Error::Internal(error.to_string())
}

/// Proposes a change, and fails if another one came first.
async fn commit(trust: &Trust, author: &Author, change: TrustChange) -> Result<(), Error> {
    match trust.proposer.propose_for(author, Command::Trust(Box::new(change))).await? {
        CommandResponse::Applied(true) => Ok(()),
        _ => Err(Error::Unavailable(
            "another change of the authority came first; try again".to_owned(),
        )),
    }
}

/// Stores the authority of a cluster with `auto_encrypt` that has none, and returns whether it did.
///
/// It is made only when the first client asks, so that a restore before then can bring the former one.
async fn establish(
    trust: &Trust,
    make: impl FnOnce(u64) -> Result<Authority, authority::Error>,
) -> Result<bool, Error> {
    let local = &*trust.local;
    let TrustConfig { is_enrolled, auto_encrypt, .. } = local.config.trust;
    if is_enrolled || !auto_encrypt || local.state.view().trust().authority().is_some() {
        return Ok(false);
    }
    let mut change = TrustChange::default();
    change.put(None, TrustRow::Authority(make(local.clock.now_ms()).map_err(internal)?));
    commit(trust, &Author::Leader, change).await.map(|()| true)
}

/// Takes the authority of a restored snapshot of a current Consul, and returns whether it did.
pub(crate) async fn adopt(trust: &Trust, found: &MeshAuthority) -> Result<bool, Error> {
    let Some(root) = found.active_root() else { return Ok(false) };
    establish(trust, |now_ms| {
        let taken = match found.signer() {
            Some((certificate, key)) => authority::roots::adopt(&certificate, &key, now_ms)?,
            None => authority::roots::succeed(&root, now_ms)?,
        };
        Ok(Authority { origin: found.records().to_vec(), ..taken })
    })
    .await
}

/// Returns the authority in use. A snapshot may bring one to a cluster that uses none.
fn authority<'a>(local: &LocalServer, table: &'a TrustTable) -> Result<&'a Authority, Error> {
    let TrustConfig { is_enrolled, auto_encrypt, .. } = local.config.trust;
    if !is_enrolled && !auto_encrypt {
        return Err(Error::invalid(
            "this cluster has no certificate authority: it needs 'consul setup', or auto_encrypt.allow_tls",
        ));
    }
    table.authority().ok_or_else(|| {
        let when =
            if is_enrolled { "" } else { "; the first client with auto_encrypt.tls causes it" };
        Error::Unavailable(format!("the certificate authority is not created yet{when}"))
    })
}

fn cluster<'a>(local: &LocalServer, table: &'a TrustTable) -> Result<&'a ClusterSettings, Error> {
    let cluster = table.cluster().filter(|_| local.config.trust.is_enrolled);
    cluster.ok_or_else(|| {
        Error::invalid(
            "join tokens need a cluster that 'consul setup', -init or a join token has created",
        )
    })
}

fn rotatable<'a>(local: &LocalServer, table: &'a TrustTable) -> Result<&'a Authority, Error> {
    let authority = authority(local, table)?;
    if let Some(primary) = duty::primary(local, table) {
        return Err(Error::Invalid(format!(
            "the authority belongs to datacenter {primary}; rotate it there"
        )));
    }
    if authority.roots.is_rotating() {
        return Err(Error::invalid(
            "the last rotation has not ended; 'consul tls status' shows what it waits for",
        ));
    }
    Ok(authority)
}

fn status(trust: &Trust) -> Result<TrustStatus, Error> {
    let local = &*trust.local;
    let view = local.state.view();
    let (table, now_ms) = (view.trust(), local.clock.now_ms());
    let authority = authority(local, table)?;
    Ok(TrustStatus {
        roots: authority.roots.clone(),
        waits_for: laggards(trust, authority),
        gossip_key: gossip_keys::status(trust, table),
        join_tokens: table.join_tokens().filter(|it| !it.is_expired(now_ms)).cloned().collect(),
        nodes: table
            .nodes()
            .map(|it| model::trust::Enrollment { token: TokenId::default(), ..it.clone() })
            .collect(),
    })
}

/// Returns the members for which the previous root has to stay trusted.
///
/// An agent of this datacenter that is away follows the rotation when it returns, and so does one that takes longer than
/// a certificate's life. That needs a leader, so voters count for as long as they vote. Another datacenter could not
/// follow, so its servers count until they have left.
fn laggards(trust: &Trust, authority: &Authority) -> Vec<String> {
    let local = &*trust.local;
    if !authority.roots.is_rotating() {
        return Vec::new();
    }
    let since = Duration::from_millis(local.clock.now_ms().saturating_sub(authority.rotated_ms));
    let view = local.state.view();
    // A revoked agent still has the gossip key, but never renews.
    let can_renew = |name: &str| {
        !local.config.trust.is_enrolled
            || local.config.trust.auto_encrypt
            || view.trust().node(name).is_some()
    };
    let is_behind = |member: &gossip::Member| {
        announced(member).is_some_and(|it| it.generation < authority.roots.all.len())
    };
    let lan = local
        .gossip
        .iter()
        .filter(|_| since < local.config.trust.certificate_ttl)
        .flat_map(gossip::Gossip::members);
    let has_renewed =
        |name: &str| trust.key_replacement.roots_of(name) == authority.roots.all.len();
    let lan = lan
        .filter(|it| it.status == Status::Alive && can_renew(&it.name) && !has_renewed(&it.name));
    // HashiCorp's clients don't announce their roots.
    let lan =
        lan.filter(|it| is_behind(it) || (it.is_hashicorp && local.config.trust.auto_encrypt));
    // With `auto_encrypt` alone, each datacenter has its own authority.
    let wan = local
        .wan
        .iter()
        .filter(|_| local.config.trust.is_enrolled)
        .flat_map(gossip::Gossip::members);
    let wan = wan.filter(|it| {
        it.status != Status::Left && !MemberTags::parse(&it.tags).is_in(&local.config.datacenter)
    });
    // A server that starts may be in the pool before it announces its roots.
    let wan = wan.filter(|it| {
        is_behind(it) || (announced(it).is_none() && is_in_joined_datacenter(view.trust(), it))
    });
    let mut names = lagging_voters(local, &authority.roots);
    let others = lan.chain(wan).map(|member| member.name);
    names.extend(Vec::from_iter(others.filter(|it| !names.contains(it))));
    names
}

/// Returns whether a member of the WAN pool belongs to a datacenter that has joined with a token of this one.
fn is_in_joined_datacenter(table: &TrustTable, member: &gossip::Member) -> bool {
    member.name.rsplit_once('.').is_some_and(|(_, datacenter)| {
        table.node(&format!("{}{datacenter}", authority::tokens::DATACENTER_PREFIX)).is_some()
    })
}

/// Returns the voters that aren't known to have the last root. With `auto_encrypt` alone, they don't use it for each other.
fn lagging_voters(local: &LocalServer, roots: &Roots) -> Vec<String> {
    let Some(gossip) = local.gossip.as_ref().filter(|_| local.config.trust.is_enrolled) else {
        return Vec::new();
    };
    let lags = |name: &String| {
        authority::roots::holds_rotation(roots, gossip.member(name).as_ref().and_then(announced))
    };
    local.consensus.status().voters.into_iter().map(|it| it.name).filter(lags).collect()
}

fn announced(member: &gossip::Member) -> Option<RootsVersion> {
    RootsVersion::from_tag(member.tags.get(RootsVersion::TAG)?)
}
