//! The table of the cluster's certificate authority. It shares the index of the token table.

use std::sync::Arc;

use imbl::OrdMap;
use model::trust::{
    Authority, BarredGossipKey, ClusterSettings, Enrollment, JoinToken, TrustChange, TrustRow,
};
use model::{AclToken, Text, TokenId};

use super::acl::Acls;
use crate::apply::Applier;
use crate::digest::{RowSum, hash_row};
use crate::history::RowKey;
use crate::size::rows::trust_bytes;
use crate::view::View;

/// The rows of the authority, by name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TrustTable {
    rows: OrdMap<Text, Arc<TrustRow>>,
    /// The digest of the rows.
    pub(crate) sum: RowSum,
    /// The memory of the rows and their indexes.
    pub(crate) bytes: u64,
}

impl TrustTable {
    pub(crate) fn insert(&mut self, row: Arc<TrustRow>) {
        let name = row.name();
        self.remove(&name);
        self.sum.add(hash_row(&*row));
        self.bytes += trust_bytes(&row);
        self.rows.insert(name, row);
    }

    fn remove(&mut self, name: &[u8]) {
        if let Some(row) = self.rows.remove(name) {
            self.sum.subtract(hash_row(&*row));
            self.bytes -= trust_bytes(&row);
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<TrustRow>> {
        self.rows.values()
    }

    /// Returns the row with this name.
    pub fn get(&self, name: &[u8]) -> Option<&Arc<TrustRow>> {
        self.rows.get(name)
    }

    /// Returns whether both have the same rows, in constant time.
    pub fn is_same(&self, other: &Self) -> bool {
        self.sum == other.sum
    }

    /// Returns the authority.
    pub fn authority(&self) -> Option<&Authority> {
        let TrustRow::Authority(row) = &**self.get(TrustRow::AUTHORITY.as_bytes())? else {
            return None;
        };
        Some(row)
    }

    /// Returns whether both have an authority that began with the same root. Rotations keep that.
    pub fn shares_authority(&self, other: &Self) -> bool {
        let roots = [self, other].map(|it| Some(&it.authority()?.roots.all.first()?.certificate));
        roots[0].is_some() && roots[0] == roots[1]
    }

    /// Returns the settings of a cluster that `-init` has made.
    pub fn cluster(&self) -> Option<&ClusterSettings> {
        let TrustRow::Cluster(row) = &**self.get(TrustRow::CLUSTER.as_bytes())? else {
            return None;
        };
        Some(row)
    }

    /// Returns the holder of a node name.
    pub fn node(&self, name: &str) -> Option<&Enrollment> {
        let TrustRow::Node(row) = &**self.get(&TrustRow::node_name(name))? else { return None };
        Some(row)
    }

    fn from(&self, prefix: &str) -> impl Iterator<Item = &TrustRow> {
        self.rows.range(Text::from(prefix)..).map(|(_, row)| &**row)
    }

    /// Returns the join tokens.
    pub fn join_tokens(&self) -> impl Iterator<Item = &JoinToken> {
        let rows = self.from(TrustRow::JOIN_TOKENS);
        rows.map_while(|row| if let TrustRow::JoinToken(it) = row { Some(it) } else { None })
    }

    /// Returns the nodes that have joined, sorted by name.
    pub fn nodes(&self) -> impl Iterator<Item = &Enrollment> {
        let rows = self.from(TrustRow::NODES);
        rows.map_while(|row| if let TrustRow::Node(it) = row { Some(it) } else { None })
    }

    /// Returns the nodes whose names begin with this prefix, which is in lower case.
    pub fn nodes_with_prefix<'a>(
        &'a self,
        prefix: &str,
    ) -> impl Iterator<Item = &'a Enrollment> + use<'a> {
        let start = TrustRow::node_name(prefix);
        let rows = self.rows.range(start.clone()..);
        rows.map_while(move |(name, row)| match &**row {
            TrustRow::Node(it) if name.starts_with(&start) => Some(it),
            _ => None,
        })
    }

    /// Returns the nodes that have joined with the key of this hash. It reads all nodes.
    pub fn holders(&self, key_hash: &[u8]) -> impl Iterator<Item = &Enrollment> {
        self.nodes().filter(move |it| it.key_hash[..] == *key_hash)
    }

    /// Returns the nodes whose keys are barred.
    pub fn revoked(&self) -> impl Iterator<Item = &Enrollment> {
        // No other rows follow those.
        let rows = self.from(TrustRow::REVOKED);
        rows.filter_map(|row| if let TrustRow::Revoked(it) = row { Some(it) } else { None })
    }

    /// Returns the hashes of the keys of revoked servers.
    pub fn revoked_servers(&self) -> impl Iterator<Item = &Text> {
        self.revoked().filter(|it| it.is_server).map(|it| &it.key_hash)
    }

    /// Returns whether a node with this name was revoked, and none has joined under it since.
    pub fn is_barred(&self, name: &str) -> bool {
        self.node(name).is_none() && self.revoked().any(|it| it.node.eq_ignore_ascii_case(name))
    }

    /// Returns whether the rows are as a change expects them.
    pub fn permits(&self, change: &TrustChange) -> bool {
        change.rows.iter().all(|row| self.get(&row.name) == row.before.as_ref())
    }

    /// Returns whether a row [needs lasting join tokens](TrustRow::needs_lasting_tokens).
    pub fn needs_lasting_tokens(&self) -> bool {
        self.iter().any(|row| row.needs_lasting_tokens())
    }

    /// Returns whether this secret is to replace the first management token.
    pub fn awaits_admin_token(&self, secret: &[u8]) -> bool {
        let Some(cluster) = self.cluster() else { return false };
        if cluster.admin_token_hash.is_empty() {
            return false;
        }
        let mut hasher = wire::sha256::Hasher::default();
        hasher.update(secret);
        hasher.finish()[..] == cluster.admin_token_hash[..]
    }

    /// Returns the secrets of the tokens that this authority has issued.
    pub(crate) fn issued(&self) -> impl Iterator<Item = &TokenId> {
        let first = self.cluster().map(|cluster| &cluster.management_token);
        self.nodes().map(|node| &node.token).chain(first)
    }

    /// Returns the tokens of a snapshot with those that this authority has issued, and without those that it has revoked.
    pub(crate) fn keep_tokens(&self, live: &Acls, loaded: &Acls) -> Acls {
        let mut tokens = loaded.clone();
        for token in self.issued().filter_map(|secret| live.get(&secret.0)) {
            tokens.insert(AclToken::clone(token));
        }
        for node in self.revoked() {
            tokens.remove(&node.token.0);
        }
        tokens
    }
}

impl View {
    /// Returns the table of the certificate authority.
    pub fn trust(&self) -> &TrustTable {
        &self.state().trust
    }

    /// Returns this state with the authority of a later one, as a rebuild at a point needs it.
    ///
    /// What that has retired stays so. An intruder may have made its new join tokens and its first management token, and
    /// changed any token, so those are left out. The admin token that this state awaits is the operator's own, and stays.
    #[must_use]
    pub fn with_authority_of(&self, later: &Self) -> Self {
        let (own, later, mut state) = (self.state(), later.state(), self.state().clone());
        (state.trust, state.finished) = (later.trust.clone(), own.finished.max(later.finished));
        for name in later.trust.join_tokens().map(|it| TrustRow::join_token_name(it.id)) {
            if own.trust.get(&name).is_none() {
                state.trust.remove(&name);
            }
        }
        for secret in own.trust.issued().filter(|it| later.acls.get(&it.0).is_none()) {
            state.acls.remove(&secret.0);
        }
        let new = later.trust.nodes().filter(|it| own.acls.get(&it.token.0).is_none());
        for token in new.filter_map(|it| later.acls.get(&it.token.0)) {
            state.acls.insert(AclToken::clone(token));
        }
        if let Some(cluster) = later.trust.cluster()
            && own.trust.awaits_admin_token(&cluster.management_token.0)
            && let Some(token) = later.acls.get(&cluster.management_token.0)
        {
            state.acls.insert(AclToken::clone(token));
        }
        Self::new(0, state)
    }
}

impl Applier<'_> {
    /// Applies a change. Returns whether its conditions held.
    pub(crate) fn change_trust(&mut self, change: TrustChange) -> bool {
        if !self.state.trust.permits(&change) {
            return false;
        }
        for row in change.rows.into_iter().filter(|row| row.before != row.after) {
            self.will_write(RowKey::Trust(row.name.clone()));
            match row.after {
                Some(after) => self.state.trust.insert(after),
                None => self.state.trust.remove(&row.name),
            }
            self.touch_acls(true);
        }
        for token in change.deleted_tokens {
            self.remove_token(&token.0);
        }
        for token in change.new_tokens {
            self.put_token(AclToken { create_index: self.index, ..token });
        }
        true
    }
}

/// Returns a row as snapshots and history have it. There a barred gossip key is a revoked node with a reserved name.
pub(crate) fn recorded_form(row: Arc<TrustRow>) -> Arc<TrustRow> {
    let TrustRow::BarredGossipKey(BarredGossipKey { hash, barred_ms }) = &*row else { return row };
    Arc::new(TrustRow::Revoked(Enrollment {
        node: BarredGossipKey::HOLDER.to_owned(),
        key_hash: hash.clone(),
        enrolled_ms: *barred_ms,
        ..Enrollment::default()
    }))
}

/// Returns the barred gossip key whose [`recorded_form`] this is, if any.
pub(crate) fn barred_key_in(row: &TrustRow) -> Option<TrustRow> {
    let TrustRow::Revoked(it) = row else { return None };
    let key = || BarredGossipKey { hash: it.key_hash.clone(), barred_ms: it.enrolled_ms };
    (it.node == BarredGossipKey::HOLDER).then(|| TrustRow::BarredGossipKey(key()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a state with this first management token, which awaits the secret `awaited`, if any.
    fn with_first_token(secret: &str, awaited: Option<&str>) -> View {
        let mut cluster =
            ClusterSettings { management_token: TokenId(secret.into()), ..Default::default() };
        if let Some(awaited) = awaited {
            let mut hasher = wire::sha256::Hasher::default();
            hasher.update(awaited.as_bytes());
            cluster.admin_token_hash = hasher.finish()[..].into();
        }
        let mut state = crate::state::State::default();
        state.trust.insert(Arc::new(TrustRow::Cluster(cluster)));
        state.acls.insert(AclToken { id: secret.into(), ..AclToken::default() });
        View::new(0, state)
    }

    #[test]
    fn a_rebuild_at_a_point_takes_a_later_first_token_only_if_it_was_awaited() {
        let point = with_first_token("random", Some("admin"));
        for (later, expected) in [("admin", &["admin"][..]), ("replaced", &[])] {
            let rebuilt = point.with_authority_of(&with_first_token(later, None));
            let secrets = Vec::from_iter(rebuilt.tokens().map(|token| token.id.to_string()));
            assert_eq!(secrets, expected);
            assert!(!rebuilt.trust().awaits_admin_token(b"admin"));
        }
    }

    #[test]
    fn a_barred_gossip_key_keeps_its_name_and_content() {
        let key = TrustRow::BarredGossipKey(BarredGossipKey { hash: "h".into(), barred_ms: 5 });
        let row = recorded_form(Arc::new(key.clone()));
        std::assert_matches!(&*row, TrustRow::Revoked(it) if it.node == "gossip:key");
        assert_eq!((row.name(), barred_key_in(&row)), (key.name(), Some(key)));
        assert_eq!(barred_key_in(&TrustRow::Revoked(Enrollment::default())), None);
    }
}
