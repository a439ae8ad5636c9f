//! Decides what the revocation of a node bars.
//!
//! That is its key, which TLS then refuses. If the key also serves something else, only its use under the node's name is
//! barred, and the row has the hash of both. Stored rows may have several names with one key, and the row of another
//! datacenter has the key of that datacenter's first server.

use data_encoding::HEXLOWER;
use model::Text;
use model::trust::{Enrollment, TrustChange, TrustRow};

use crate::admission::Rows;
use crate::tokens;

/// The gossip tag in which an agent announces its [`tag`].
pub const TAG: &str = "_holder";

/// Finds the nodes that have joined with the key of this hash.
pub type Holders<'a> = &'a dyn Fn(&[u8]) -> Vec<Enrollment>;

/// Returns the hash of a key under one name.
fn holder_hash(node: &str, key_hash: &[u8]) -> Text {
    crate::hash(&[key_hash, &TrustRow::node_name(node)[..]].concat())
}

/// Returns the start of a hash. Gossip has little room, and only the holders of one name must differ.
fn abbreviate(hash: &[u8]) -> String {
    HEXLOWER.encode(hash.get(..4).unwrap_or(hash))
}

/// Returns what tells the agent with this name and key from other holders of the name.
pub fn tag(node: &str, key_hash: &[u8]) -> String {
    abbreviate(&holder_hash(node, key_hash))
}

/// Returns the tags that the agent of a revoked row may announce: the row bars either its key, or its key under its name.
pub fn revoked_tags(revoked: &Enrollment) -> [String; 2] {
    [tag(&revoked.node, &revoked.key_hash), abbreviate(&revoked.key_hash)]
}

/// Returns whether a key is barred, altogether or under this name.
pub fn is_revoked(rows: Rows<'_>, node: &str, key_hash: &[u8]) -> bool {
    let is_barred = |hash: &[u8]| rows(&TrustRow::revoked_name(hash)).is_some();
    is_barred(key_hash) || is_barred(&holder_hash(node, key_hash))
}

/// Adds to a change the row that bars the holder of a name, because another takes it.
pub fn replace(rows: Rows<'_>, holders: Holders<'_>, node: &Enrollment, change: &mut TrustChange) {
    bar(rows, holders, Enrollment { is_replaced: true, ..node.clone() }, change);
}

/// Returns the other nodes that keep the key in use.
fn bar(
    rows: Rows<'_>,
    holders: Holders<'_>,
    mut node: Enrollment,
    change: &mut TrustChange,
) -> Vec<Enrollment> {
    let is_key_barred = rows(&TrustRow::revoked_name(&node.key_hash)).is_some();
    let mut others = holders(&node.key_hash);
    others.retain(|it| it.node != node.node && !is_key_barred);
    if is_key_barred || !others.is_empty() || tokens::datacenter_of(&node).is_some() {
        node.key_hash = holder_hash(&node.node, &node.key_hash);
    }
    change.put(None, TrustRow::Revoked(node));
    // Without this condition, concurrent revocations of all holders would leave the key valid.
    if let Some(other) = others.first() {
        change.put(Some(TrustRow::Node(other.clone())), TrustRow::Node(other.clone()));
    }
    others
}

/// Bars the holder of a name, and deletes its row and its token. Returns the other nodes that keep its key in use.
pub fn revoke(
    rows: Rows<'_>,
    holders: Holders<'_>,
    node: &Enrollment,
    change: &mut TrustChange,
) -> Vec<Enrollment> {
    change.delete(TrustRow::Node(node.clone()));
    change.deleted_tokens.push(node.token.clone());
    bar(rows, holders, node.clone(), change)
}

/// Bars the former holders of a name in every generation. `revoked` are all barred nodes.
pub fn revoke_former<'a>(
    revoked: impl Iterator<Item = &'a Enrollment>,
    name: &str,
    change: &mut TrustChange,
) {
    for former in revoked.filter(|it| it.is_replaced && it.node.eq_ignore_ascii_case(name)) {
        let barred = Enrollment { is_replaced: false, ..former.clone() };
        change.put(Some(TrustRow::Revoked(former.clone())), TrustRow::Revoked(barred));
    }
}
