//! Decides which nodes are admitted, and computes the changes that record it.

use std::sync::Arc;
use std::time::Duration;

use model::Secret;
use model::trust::{
    Application, Authority, ClusterSettings, Enrollment, JoinRole, TrustChange, TrustRow,
    Unenrolled,
};

use crate::revocation::{self, Holders};
use crate::tokens::management_token;
pub use crate::tokens::new_secret;
use crate::{hash, join_token, tokens};

/// The most bytes in the name of a member of gossip.
const NAME_MAX: usize = 255;

/// How long after its admission a node counts as alive, although gossip doesn't know it yet.
const ARRIVAL_MS: u64 = 30_000;

/// How long a server's successor waits for it to appear. A cluster needs a lost server back sooner than a client agent.
const SERVER_ARRIVAL_MS: u64 = 3000;

/// How long the name of a member that has failed is kept for it, since its machine may be rebooting.
pub const REBOOT_TIME: Duration = Duration::from_mins(5);

/// Why a node gets no certificate.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the texts say it")]
pub enum Refusal {
    #[error("the join token is unknown: it was revoked, or has expired")]
    UnknownToken,
    #[error("the join token has expired")]
    Expired,
    #[error("the join token is used up")]
    UsedUp,
    #[error("the join token is for a client agent; omit -server, or create one with -server")]
    OnlyClients,
    #[error("the join token is for a server; add -server, or create one without -server")]
    OnlyServers,
    #[error("the join token is only for the node {0:?}")]
    OtherNode(String),
    #[error(
        "the name {0:?} belongs to a live node, or to one that has just joined; choose another with -node, or stop that node and try again in 30 s"
    )]
    NameTaken(String),
    /// The applicant tries again only after this refusal and the next.
    #[error("a server with the name {0:?} has just joined, and may still be starting")]
    NameArriving(String),
    #[error(
        "the name {0:?} belongs to a node that has been gone for less than five minutes, and may be rebooting; wait, choose another with -node, or remove that node with 'consul force-leave'"
    )]
    NameAbsent(String),
    #[error("the name {0:?} belongs to a server; choose another with -node")]
    ServerName(String),
    #[error(
        "the name {0:?} belongs to an external node; choose another with -node, or deregister that node"
    )]
    ExternalName(String),
    #[error("invalid node name {0:?}: {1}; choose another with -node")]
    InvalidName(String, &'static str),
    #[error(
        "this agent's key belongs to the node {0:?}, whose data directory was copied; remove identity/ from the copy"
    )]
    KeyTaken(String),
    /// Agents recognize this refusal and the next by their texts, which therefore never change.
    #[error("{}", Unenrolled::Revoked)]
    Revoked,
    #[error("{}", Unenrolled::Unknown)]
    UnknownNode,
}

/// Finds a row of the authority by its name.
pub type Rows<'a> = &'a dyn Fn(&[u8]) -> Option<Arc<TrustRow>>;

/// The state of the member that has an applicant's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Namesake {
    /// It runs.
    Alive,
    /// It has not left, and has been gone for less than [`REBOOT_TIME`].
    Absent,
    /// It has left, was removed or has been gone for longer, or there is none.
    Gone,
}

/// The circumstances of an admission.
#[derive(Debug, Clone, Copy)]
pub struct Context<'a> {
    /// The settings of the admitting datacenter.
    pub cluster: &'a ClusterSettings,
    /// Whether another member uses the applicant's name.
    pub namesake: Namesake,
    /// Whether the catalog has a node of that name without an agent.
    pub is_name_external: bool,
    /// The time, in milliseconds since 1970.
    pub now_ms: u64,
}

/// An admitted node.
#[derive(Debug, Clone)]
pub struct Admission {
    /// Its row.
    pub node: Enrollment,
    /// The datacenter that it founds, if any.
    pub new_datacenter: Option<String>,
    /// What to write; `None` if the node repeats a request whose response it has missed.
    pub change: Option<TrustChange>,
}

fn holder(rows: Rows<'_>, node: &str) -> Option<Enrollment> {
    let TrustRow::Node(holder) = &*rows(&TrustRow::node_name(node))? else { return None };
    Some(holder.clone())
}

/// Checks that a node may join under a name.
///
/// # Errors
/// [`Refusal::InvalidName`].
pub fn check_name(node: &str) -> Result<(), Refusal> {
    let folded = model::to_lowercase(node.as_bytes());
    let cause = if node.is_empty() || node.len() > NAME_MAX {
        "it must have 1 to 255 bytes"
    } else if node.contains(char::is_control) || node.trim() != node {
        "it must have no control characters, and no space at its start or end"
    } else if folded.starts_with(tokens::DATACENTER_PREFIX.as_bytes())
        || folded == model::trust::BarredGossipKey::HOLDER
    {
        "it is reserved for the cluster's own records"
    } else {
        return Ok(());
    };
    Err(Refusal::InvalidName(node.to_owned(), cause))
}

/// Decides about an application with the secret of a join token.
///
/// # Errors
/// The reason for refusing it.
pub fn join(
    rows: Rows<'_>,
    holders: Holders<'_>,
    applicant: &Application,
    secret: &Secret,
    context: Context<'_>,
) -> Result<Admission, Refusal> {
    check_name(&applicant.node)?;
    let (id, key_hash) = (join_token::id(secret), hash(&applicant.public_key));
    let row = rows(&TrustRow::join_token_name(id));
    let Some(TrustRow::JoinToken(token)) = row.as_deref() else {
        return Err(Refusal::UnknownToken);
    };
    let (name, new_datacenter) = match (&token.role, applicant.is_server) {
        (JoinRole::Client, true) => return Err(Refusal::OnlyClients),
        (JoinRole::Server | JoinRole::Datacenter(_), false) => return Err(Refusal::OnlyServers),
        (JoinRole::Datacenter(name), true) => (datacenter_node(name), Some(name.clone())),
        (JoinRole::Client | JoinRole::Server, _) => (applicant.node.clone(), None),
    };
    let datacenter = new_datacenter.as_ref().unwrap_or(&context.cluster.datacenter);
    if applicant.is_server && applicant.node.len() + 1 + datacenter.len() > NAME_MAX {
        let cause = "a server's name, a dot and its datacenter must fit into 255 bytes";
        return Err(Refusal::InvalidName(applicant.node.clone(), cause));
    }
    if revocation::is_revoked(rows, &name, &key_hash) {
        return Err(Refusal::Revoked);
    }
    let before = holder(rows, &name);
    let same_key =
        before.clone().filter(|it| it.key_hash == key_hash && it.is_server == applicant.is_server);
    if let Some(node) = same_key.clone().filter(|it| it.join_token == id) {
        return Ok(Admission { node, new_datacenter, change: None });
    }
    if token.is_expired(context.now_ms) {
        return Err(Refusal::Expired);
    }
    if token.uses_left == Some(0) {
        return Err(Refusal::UsedUp);
    }
    if !token.node.is_empty() && token.node.to_lowercase() != applicant.node.to_lowercase() {
        return Err(Refusal::OtherNode(token.node.clone()));
    }
    // It has missed a response, and tries again with another token.
    if let Some(node) = same_key {
        return Ok(Admission { node, new_datacenter, change: None });
    }
    if before.as_ref().is_some_and(|it| it.key_hash == key_hash) {
        return Err(Refusal::ServerName(name));
    }
    if let Some(other) = holders(&key_hash).pop() {
        return Err(Refusal::KeyTaken(other.node));
    }
    require_free(&name, before.as_ref(), applicant.is_server, new_datacenter.is_some(), context)?;
    // A token for this name means the replacement, and a cluster needs a lost server back at once.
    let replaces_server = before.as_ref().is_some_and(|holder| holder.is_server);
    let is_replacement = !token.node.is_empty() || replaces_server || new_datacenter.is_some();
    if context.namesake == Namesake::Absent && !is_replacement {
        return Err(Refusal::NameAbsent(name));
    }
    let node = Enrollment {
        node: name,
        is_server: applicant.is_server,
        key_hash,
        token: new_secret(),
        join_token: id,
        enrolled_ms: context.now_ms,
        is_replaced: false,
    };
    let mut change = enroll(before.as_ref(), &node, context.cluster);
    if let Some(before) = &before {
        revocation::replace(rows, holders, before, &mut change);
    }
    if let Some(datacenter) = &new_datacenter {
        change.new_tokens = vec![management_token(
            &node.token,
            format!("Replication to datacenter {datacenter}"),
            context.now_ms,
        )];
    }
    let used = model::trust::JoinToken {
        uses_left: token.uses_left.map(|left| left - 1),
        ..token.clone()
    };
    change.put(row.as_deref().cloned(), TrustRow::JoinToken(used));
    Ok(Admission { node, new_datacenter, change: Some(change) })
}

/// Fails unless an applicant may take a name, which `before` has held until now. `founds` means a new datacenter.
fn require_free(
    name: &str,
    before: Option<&Enrollment>,
    is_server: bool,
    founds: bool,
    context: Context<'_>,
) -> Result<(), Refusal> {
    let refusal = match before {
        Some(holder) if holder.is_server && !is_server => Refusal::ServerName,
        _ if context.namesake == Namesake::Alive && !founds => Refusal::NameTaken,
        _ if context.is_name_external && !founds => Refusal::ExternalName,
        // The clock of the leader that admitted it may have been ahead.
        Some(holder) if holder.is_server && !founds => {
            if context.now_ms.abs_diff(holder.enrolled_ms) >= SERVER_ARRIVAL_MS {
                return Ok(());
            }
            Refusal::NameArriving
        }
        Some(holder) if context.now_ms < holder.enrolled_ms + ARRIVAL_MS => Refusal::NameTaken,
        Some(_) | None => return Ok(()),
    };
    Err(refusal(name.to_owned()))
}

/// Returns the name under which another datacenter is enrolled, and can be revoked.
fn datacenter_node(datacenter: &str) -> String {
    format!("{}{datacenter}", tokens::DATACENTER_PREFIX)
}

/// Returns the row of a node that proves its key. Its token may have been deleted or replaced, so that doesn't count.
///
/// # Errors
/// The reason for refusing it.
pub fn renew(rows: Rows<'_>, applicant: &Application) -> Result<Enrollment, Refusal> {
    let key_hash = hash(&applicant.public_key);
    if revocation::is_revoked(rows, &applicant.node, &key_hash) {
        return Err(Refusal::Revoked);
    }
    // The row of another datacenter has the key of its first server, which only that datacenter can revoke.
    let is_same = |it: &Enrollment| it.key_hash == key_hash && tokens::datacenter_of(it).is_none();
    holder(rows, &applicant.node).filter(is_same).ok_or(Refusal::UnknownNode)
}

/// Returns the change that gives a node its row and its token, in place of an earlier holder of its name.
///
/// The caller [bars](revocation::replace) that one.
pub fn enroll(
    before: Option<&Enrollment>,
    node: &Enrollment,
    cluster: &ClusterSettings,
) -> TrustChange {
    let mut change = TrustChange::default();
    if let Some(before) = before {
        change.deleted_tokens.push(before.token.clone());
    }
    change.put(before.cloned().map(TrustRow::Node), TrustRow::Node(node.clone()));
    change.new_tokens.push(tokens::node_token(node, &cluster.datacenter, node.enrolled_ms));
    change
}

/// Returns the change with which the first server of a datacenter creates its rows and tokens.
pub fn found(authority: &Authority, cluster: &ClusterSettings, server: &Enrollment) -> TrustChange {
    let mut change = enroll(None, server, cluster);
    change.put(None, TrustRow::Authority(authority.clone()));
    change.put(None, TrustRow::Cluster(cluster.clone()));
    if cluster.datacenter == cluster.primary_datacenter {
        let description = model::BOOTSTRAP_TOKEN_NAME.to_owned();
        change.new_tokens.push(management_token(
            &cluster.management_token,
            description,
            server.enrolled_ms,
        ));
    }
    change
}

/// Gives a cluster a new first management token, and adds that to a change. An admin token that it awaits never comes.
pub fn replace_first_token(cluster: &mut ClusterSettings, change: &mut TrustChange, now_ms: u64) {
    let before = TrustRow::Cluster(cluster.clone());
    cluster.management_token = new_secret();
    cluster.admin_token_hash = model::Text::default();
    change.put(Some(before), TrustRow::Cluster(cluster.clone()));
    let description = model::BOOTSTRAP_TOKEN_NAME.to_owned();
    change.new_tokens.push(management_token(&cluster.management_token, description, now_ms));
}
