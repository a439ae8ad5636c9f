//! Answers the requests of agents for certificates.

use std::time::Duration;

use authority::admission::{self, Admission, Context, Namesake, REBOOT_TIME, Refusal};
use authority::roots::Subject;
use authority::{application, certificates, revocation, spiffe};
use gossip::Status;
use model::member_tags::MemberTags;
use model::trust::{
    Application, ClusterSettings, Credential, Enrollment, Issued, Membership, SignedApplication,
    SignedRequest, TrustChange, TrustRow,
};
use model::{Access, Error, Resource, Secret, Text, TokenCheck, TokenId};
use scheduler::Priority;

use super::{Trust, authority, cluster, commit, duty, establish, eviction, internal, tokens};
use crate::local::LocalServer;
use crate::proposer::stamp::Author;

/// How often a server that gossip lists as alive is pinged before another gets its name, and how long each ping may take.
const PINGS: usize = 4;
const PING_TIMEOUT: Duration = Duration::from_millis(500);

pub(super) async fn answer(trust: &Trust, signed: &SignedApplication) -> Result<Issued, Error> {
    let local = &*trust.local;
    let applicant = application::decode(signed).map_err(|it| Error::invalid(it.to_string()))?;
    let (node, new_datacenter) = match &applicant.credential {
        Credential::JoinToken(secret) => {
            let Admission { node, new_datacenter, .. } =
                join(trust, signed, &applicant, secret).await?;
            (Some(node), new_datacenter)
        }
        Credential::Renewal(_) => {
            let table = local.state.view().trust().clone();
            cluster(local, &table)?;
            let node =
                admission::renew(&|name| table.get(name).cloned(), &applicant).map_err(refused)?;
            verify(signed, &applicant).await?;
            trust.key_replacement.hear(&applicant, local.state.view().trust());
            (Some(node), None)
        }
        Credential::AutoEncrypt(token) => {
            authorize_auto_encrypt(trust, &applicant, token).await?;
            verify(signed, &applicant).await?;
            establish(trust, |now_ms| authority::roots::rotate(None, now_ms)).await?;
            (None, None)
        }
    };
    let node = match node {
        Some(node) => Some(tokens::ensure(trust, node).await?),
        None => None,
    };
    let table = local.state.view().trust().clone();
    let signer = authority(local, &table)?.clone();
    let backup = local.state.view().backup().map(|it| Box::new((**it).clone()));
    let settings =
        table.cluster().map(|it| ClusterSettings { backup, ..duty::current_settings(local, it) });
    let membership = node
        .zip(settings)
        .map(|(node, settings)| membership(&applicant, node, settings, new_datacenter));
    let membership = membership
        .map(|it| super::gossip_keys::release(&table, &applicant, it))
        .transpose()
        .map_err(refused)?;
    let is_server = membership.as_ref().is_some_and(|it| it.is_server);
    let datacenter =
        membership.as_ref().map_or(&local.config.datacenter, |it| &it.cluster.datacenter).clone();
    let (domain, ttl, now_ms) = (
        local.config.trust.domain.clone(),
        local.config.trust.certificate_ttl,
        local.clock.now_ms(),
    );
    let is_enrolled = local.config.trust.is_enrolled;
    let generation = trust.generations.id().map(|it| it.0);
    let sign = move || {
        let replaced = table.revoked().filter(|it| is_enrolled && it.is_server && it.is_replaced);
        let Application { names, public_key, .. } = &applicant;
        let subject = Subject {
            is_server,
            datacenter: &datacenter,
            domain: &domain,
            names,
            public_key,
            spiffe_id: None,
        };
        let certificate =
            authority::roots::issue(&signer, subject, now_ms, ttl).map_err(internal)?;
        Ok(Issued {
            roots: signer.roots.clone(),
            certificate,
            membership,
            authority: is_server.then_some(signer),
            revoked_servers: table.revoked_servers().filter(|_| is_enrolled).cloned().collect(),
            replaced_servers: replaced.map(|it| it.key_hash.clone()).collect(),
            generation,
        })
    };
    scheduler::offload(Priority::Low, sign).await
}

/// Answers the certificate request of one of HashiCorp's client agents.
pub(super) async fn sign_request(
    trust: &Trust,
    pem: &Text,
    token: &Text,
    author: &Author,
) -> Result<SignedRequest, Error> {
    let (local, invalid) = (&*trust.local, |it: authority::Error| Error::invalid(it.to_string()));
    let applicant = spiffe::parse_request(pem, token).map_err(invalid)?;
    authorize_auto_encrypt(trust, &applicant, &TokenId(token.clone())).await?;
    let pem = pem.clone();
    scheduler::offload(Priority::Low, move || spiffe::verify_request(&pem))
        .await
        .map_err(invalid)?;
    establish(trust, |now_ms| authority::roots::rotate(None, now_ms)).await?;
    // These agents ignore a certificate whose index is not new.
    commit(trust, author, TrustChange::default()).await?;

    let view = local.state.view();
    let (signer, index) = (authority(local, view.trust())?.clone(), view.index());
    drop(view);
    let (datacenter, now_ms) = (local.config.datacenter.clone(), local.clock.now_ms());
    let (domain, ttl) = (local.config.trust.domain.clone(), local.config.trust.certificate_ttl);
    let sign = move || {
        let Application { node, names, public_key, .. } = &applicant;
        let id = spiffe::agent_id(&signer.roots, &datacenter, node);
        let (datacenter, domain, spiffe_id) = (&datacenter, &domain, Some(&*id));
        let subject =
            Subject { is_server: false, datacenter, domain, names, public_key, spiffe_id };
        let certificate =
            authority::roots::issue(&signer, subject, now_ms, ttl).map_err(internal)?;
        Ok(SignedRequest { roots: signer.roots, certificate, node: applicant.node, index })
    };
    scheduler::offload(Priority::Low, sign).await
}

fn refused(refusal: Refusal) -> Error {
    match refusal {
        Refusal::NameArriving(_) | Refusal::NameAbsent(_) => {
            Error::Unavailable(refusal.to_string())
        }
        Refusal::Revoked => Error::Unenrolled(model::trust::Unenrolled::Revoked),
        Refusal::UnknownNode => Error::Unenrolled(model::trust::Unenrolled::Unknown),
        _ => Error::Invalid(refusal.to_string()),
    }
}

/// Returns the other members with an applicant's name, in any case.
///
/// The applicant itself is a member if it runs while the cluster has forgotten it.
fn namesakes(local: &LocalServer, applicant: &Application) -> Vec<gossip::Member> {
    let own = revocation::tag(&applicant.node, &authority::hash(&applicant.public_key));
    let namesakes = local.gossip.iter().flat_map(|pool| pool.members_named(&applicant.node));
    namesakes.filter(|member| member.tags.get(revocation::TAG) != Some(&own)).collect()
}

/// Returns the state of the member that has an applicant's name.
fn namesake(local: &LocalServer, applicant: &Application) -> Namesake {
    let members = namesakes(local, applicant);
    if members.iter().any(|member| member.status == Status::Alive) {
        return Namesake::Alive;
    }
    let view = local.state.view();
    let may_return = |member: &gossip::Member| {
        member.status != Status::Left && member.since.elapsed() < REBOOT_TIME
    };
    let is_absent = if members.is_empty() {
        // Gossip forgets failed members when all servers restart, as in a power cut. The catalog doesn't.
        view.trust().node(&applicant.node).is_some()
            && eviction::has_agent(&view, &applicant.node) == Some(true)
            && local.gossip.as_ref().is_some_and(|pool| may_return(&pool.local()))
    } else {
        members.iter().any(may_return) && !view.trust().is_barred(&applicant.node)
    };
    if is_absent { Namesake::Absent } else { Namesake::Gone }
}

/// Returns whether a namesake that gossip lists as alive responds now. Gossip takes many seconds to notice the loss of a member.
async fn responds(local: &LocalServer, applicant: &Application) -> bool {
    let Some(gossip) = &local.gossip else { return false };
    if local.config.node_name.eq_ignore_ascii_case(&applicant.node) {
        return true;
    }
    for _ in 0..PINGS {
        for member in namesakes(local, applicant) {
            if member.status == Status::Alive && gossip.ping(&member.name, PING_TIMEOUT).await {
                return true;
            }
        }
    }
    false
}

async fn verify(signed: &SignedApplication, applicant: &Application) -> Result<(), Error> {
    let (signed, applicant) = (signed.clone(), applicant.clone());
    let verified =
        scheduler::offload(Priority::Low, move || application::verify(&signed, &applicant)).await;
    verified.map_err(|it| Error::invalid(it.to_string()))
}

async fn join(
    trust: &Trust,
    signed: &SignedApplication,
    applicant: &Application,
    secret: &Secret,
) -> Result<Admission, Error> {
    let local = &*trust.local;
    let holder = local.state.view().trust().node(&applicant.node).cloned();
    let predecessor = holder.filter(|it| it.is_server && applicant.is_server);
    // `lost` is a server that counts as gone, whatever gossip says.
    let decide = |lost: Option<&Enrollment>| {
        let table = local.state.view().trust().clone();
        let is_lost = lost.is_some() && lost == table.node(&applicant.node);
        let context = Context {
            cluster: cluster(local, &table)?,
            namesake: if is_lost { Namesake::Gone } else { namesake(local, applicant) },
            is_name_external: eviction::has_agent(&local.state.view(), &applicant.node)
                == Some(false),
            now_ms: local.clock.now_ms(),
        };
        let holders = |key_hash: &[u8]| table.holders(key_hash).cloned().collect();
        admission::join(&|name| table.get(name).cloned(), &holders, applicant, secret, context)
            .map_err(refused)
    };
    let first = decide(predecessor.as_ref())?;
    verify(signed, applicant).await?;
    let is_lost =
        predecessor.is_some() && first.change.is_some() && !responds(local, applicant).await;
    if let Some(name) = first.new_datacenter.as_ref().filter(|_| first.change.is_some()) {
        let mut servers = local.wan.iter().flat_map(gossip::Gossip::members);
        if servers.any(|it| it.status == Status::Alive && MemberTags::parse(&it.tags).is_in(name)) {
            return Err(Error::Invalid(format!(
                "datacenter {name} exists; create tokens for its servers there"
            )));
        }
    }
    // Joins that count the uses of a token would invalidate each other's changes.
    let mut rows = first.change.iter().flat_map(|it| &it.rows);
    let counts = rows.any(|it| {
        matches!(it.after.as_deref(), Some(TrustRow::JoinToken(_))) && it.before != it.after
    });
    let _turn = if counts { Some(trust.counted_joins.lock().await) } else { None };
    // No row says that a key is unused, so the change can't have that as its condition.
    let _key = trust.key_locks.of(&authority::hash(&applicant.public_key)).write().await;
    let mut admission = decide(predecessor.as_ref().filter(|_| is_lost))?;
    if let Some(change) = admission.change.take() {
        // It must not inherit the services and sessions of a revoked node.
        eviction::evict(trust, &Author::Leader, &admission.node.node, false).await?;
        commit(trust, &Author::Leader, change).await?;
        tracing::info!(
            "node {:?} has joined with token {}",
            applicant.node,
            admission.node.join_token
        );
    }
    Ok(admission)
}

async fn authorize_auto_encrypt(
    trust: &Trust,
    applicant: &Application,
    token: &TokenId,
) -> Result<(), Error> {
    if !trust.local.config.trust.auto_encrypt {
        return Err(Error::invalid("the servers don't have auto_encrypt.allow_tls"));
    }
    let view = trust.local.state.view();
    let permissions = trust.resolver.authorize(&view, &token.0, TokenCheck::Exists).await?;
    permissions.require(Resource::Node, applicant.node.as_bytes(), Access::Write)?;
    let key_hash = authority::hash(&applicant.public_key);
    if revocation::is_revoked(&|name| view.trust().get(name).cloned(), &applicant.node, &key_hash) {
        return Err(refused(Refusal::Revoked));
    }
    match applicant.names.iter().find(|name| !certificates::is_safe_name(name)) {
        Some(name) => {
            Err(Error::Invalid(format!("a client's certificate can't have the name {name:?}")))
        }
        None => Ok(()),
    }
}

fn membership(
    applicant: &Application,
    node: Enrollment,
    mut cluster: ClusterSettings,
    new_datacenter: Option<String>,
) -> Membership {
    let mut token = node.token;
    cluster.admin_token_hash = Text::default();
    cluster.recoveries.clear();
    cluster.backup.take_if(|_| !node.is_server || new_datacenter.is_some());
    cluster.datacenters.retain(|_, _| node.is_server && new_datacenter.is_none());
    if let Some(datacenter) = new_datacenter {
        // The token that was made for it replicates. It makes its own node's token itself.
        let management_token = std::mem::take(&mut token);
        cluster = ClusterSettings {
            datacenter,
            management_token,
            servers: Vec::new(),
            lan: Vec::new(),
            addresses: Vec::new(),
            ..cluster
        };
    } else if !node.is_server || cluster.datacenter == cluster.primary_datacenter {
        cluster.management_token = TokenId::default();
    }
    Membership {
        node: applicant.node.clone(),
        is_server: node.is_server,
        token,
        cluster,
        revoked_gossip_keys: Vec::new(),
    }
}
