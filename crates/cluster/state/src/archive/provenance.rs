//! Where a snapshot comes from, and whether that makes it the wrong file for a cluster.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::history::{LockRule, TimelineEnd};
use model::trust::DNS_ACCESSOR;
use model::{ANONYMOUS, AclToken, CONSUL, Node, Text, TokenKind};
use protocol::Feature;

use super::import::text;
use super::{Header, Record};
use crate::tables::acl_accessor::accessor;
use crate::tables::trust::TrustTable;
use crate::view::View;

/// The prefix of the keys in which the snapshot agent has its lock, its status, and the id by which a store knows the cluster.
pub(super) const SNAPSHOT_AGENT_KEYS: &[u8] = b"consul-snapshot/";

/// The most characters of a datacenter's name that a message shows.
const DATACENTER_SHOWN_MAX: usize = 100;

/// What a snapshot says about its source.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Provenance {
    /// Whether `consul snapshot redact` has replaced its values and secrets.
    pub is_redacted: bool,
    /// The name of its datacenter, if it has one.
    pub datacenter: Option<Text>,
    /// The rows of its authority.
    pub trust: TrustTable,
    /// The root of the mesh's authority, in a snapshot of HashiCorp's Consul.
    pub mesh_root: Option<Text>,
    /// The ends of the timelines from which it has come, with its own last.
    pub ends: Vec<TimelineEnd>,
    /// The node ids of its servers.
    pub server_ids: BTreeSet<Text>,
    /// The lower-case names of its servers, and their addresses.
    pub server_hosts: BTreeSet<Text>,
    /// The SHA-256 hashes of the secrets of its management tokens.
    pub managers: BTreeSet<[u8; 32]>,
    /// See [`Header::is_selection`].
    pub is_selection: bool,
}

impl Provenance {
    /// Returns whether a record says where its snapshot comes from.
    pub fn is_told_by(record: &Record<'_>) -> bool {
        match record {
            Record::Register(registration) => {
                registration.service.as_ref().is_some_and(|service| service.id == CONSUL)
            }
            Record::Acl(token) => is_manager(token),
            Record::Trust(_) => true,
            _ => false,
        }
    }
}

/// Collects the [`Provenance`] from the records of a snapshot.
#[derive(Debug)]
pub struct ProvenanceReader {
    found: Provenance,
    has_seen_node: bool,
    /// Whether the output of a check is made of `x`, and whether a key's value is not. Earlier releases set no mark.
    has_covered_output: bool,
    has_real_value: bool,
}

impl ProvenanceReader {
    /// Begins with the header.
    pub fn new(header: &Header) -> Self {
        let found = Provenance {
            is_redacted: header.is_redacted,
            is_selection: header.is_selection,
            datacenter: header.datacenter.clone(),
            ends: header.follows.clone().unwrap_or_default(),
            ..Provenance::default()
        };
        Self { found, has_seen_node: false, has_covered_output: false, has_real_value: false }
    }

    /// Takes a record, with the bytes of its object.
    pub fn note(&mut self, record: &Record<'_>, object: &[u8]) {
        let is_covered = |bytes: &[u8]| bytes.iter().all(|it| *it == b'x');
        match record {
            Record::Register(registration) => {
                if !std::mem::replace(&mut self.has_seen_node, true) {
                    // A current Consul writes the name with each node.
                    let name = Some(text(object, "Datacenter")).filter(|it| !it.is_empty());
                    self.found.datacenter = self.found.datacenter.take().or(name);
                }
                if Provenance::is_told_by(record) {
                    self.found.server_hosts.extend(hosts(&registration.node));
                    self.found.server_ids.insert(registration.node.id.clone());
                }
                self.has_covered_output |= registration.checks.iter().any(|check| {
                    check.check_id == "serfHealth"
                        && !check.output.is_empty()
                        && is_covered(&check.output)
                });
            }
            Record::Kv(entry) if !self.has_real_value => {
                self.has_real_value = !is_covered(entry.value);
            }
            Record::Acl(token) => self.found.managers.extend(manager(token)),
            Record::Trust(row) => self.found.trust.insert(Arc::new(row.clone())),
            _ => {}
        }
    }

    /// Returns the result.
    pub fn finish(self) -> Provenance {
        let mut found = self.found;
        found.is_redacted |=
            self.has_covered_output && !self.has_real_value && found.trust.authority().is_none();
        let of_authority = found.trust.cluster().map(|it| Text::from(it.datacenter.as_str()));
        found.datacenter = found.datacenter.or(of_authority);
        found
    }
}

/// Returns the name and the address by which a server is recognized.
fn hosts(server: &Node) -> impl Iterator<Item = Text> {
    [server.name.to_lowercase(), server.address.clone()].into_iter().filter(|host| !host.is_empty())
}

fn is_manager(token: &AclToken) -> bool {
    Arc::new(token.clone()).legacy_form().kind == TokenKind::Management
}

/// Returns the hash of a token's secret, if the token manages its cluster.
fn manager(token: &AclToken) -> Option<[u8; 32]> {
    if !is_manager(token) {
        return None;
    }
    let mut hash = wire::sha256::Hasher::default();
    hash.update(&token.id);
    Some(hash.finish())
}

impl View {
    /// Returns how the restore of a snapshot treats sessions and locks; `None` until the cluster has that feature.
    pub fn lock_rule(&self, snapshot: &Provenance) -> Option<LockRule> {
        if !self.has(Feature::LivingSessions) {
            return None;
        }
        let is_own_snapshot = self.is_source_of(snapshot);
        Some(LockRule { is_own_snapshot, writes_held_keys: snapshot.is_selection })
    }

    /// Returns whether this state has come from that of a snapshot: it has its authority, a timeline or a server's node id.
    fn is_source_of(&self, snapshot: &Provenance) -> bool {
        let own_ends = self.timeline_ends().unwrap_or_default();
        let is_own = |end: &TimelineEnd| own_ends.iter().any(|own| own.timeline == end.timeline);
        let is_in_snapshot = |id: &Text| !id.is_empty() && snapshot.server_ids.contains(id);
        self.trust().shares_authority(&snapshot.trust)
            || snapshot.ends.iter().any(is_own)
            || self.server_nodes().any(|server| is_in_snapshot(&server.id))
    }

    /// Returns whether a snapshot is known to have nothing in common with this state.
    ///
    /// Little suffices, since a new cluster and a restore are the way to recover one that was set up by hand. Its applications
    /// write at once, and only the servers' names or the management token tell that it succeeds the snapshot's cluster.
    fn shares_nothing_with(&self, snapshot: &Provenance) -> bool {
        let own_hosts = BTreeSet::from_iter(self.server_nodes().flat_map(hosts));
        if own_hosts.is_empty() || snapshot.server_hosts.is_empty() {
            return false;
        }
        let mut own_managers = self.tokens().filter_map(|token| manager(token));
        own_hosts.is_disjoint(&snapshot.server_hosts)
            && !self.is_source_of(snapshot)
            && !own_managers.any(|hash| snapshot.managers.contains(&hash))
    }

    fn server_nodes(&self) -> impl Iterator<Item = &Node> {
        let catalog = &self.state().catalog;
        let service = Text::from(CONSUL);
        let nodes = catalog.nodes().map(|node| &**node);
        nodes.filter(move |node| catalog.service(&node.name.to_lowercase(), &service).is_some())
    }

    /// Returns why a snapshot is known to be the wrong one for this state of a datacenter. A state without data takes any.
    pub fn objection(&self, datacenter: &[u8], snapshot: &Provenance) -> Option<String> {
        let state = self.state();
        let has_keys = state.kv.iter().any(|entry| !entry.key().starts_with(SNAPSHOT_AGENT_KEYS));
        let has_data = has_keys || self.has_application_tokens();
        if snapshot.is_redacted {
            let has_more = || {
                state.queries.iter().next().is_some()
                    || state.catalog.services().any(|(_, it)| it.name != CONSUL)
            };
            return (has_data || has_more()).then(|| {
                "the snapshot is redacted, so its values and tokens are made up".to_owned()
            });
        }
        if !has_data {
            return None;
        }
        if self.lacks_own_authority(snapshot) {
            return Some(
                "the snapshot is from another cluster: it lacks the certificate authority of this one"
                    .to_owned(),
            );
        }
        if let Some(other) = &snapshot.datacenter
            && !other.eq_ignore_ascii_case(datacenter)
        {
            let [other, own] = [&other[..], datacenter].map(|name| {
                String::from_utf8_lossy(name).chars().take(DATACENTER_SHOWN_MAX).collect::<String>()
            });
            return Some(format!(
                "the snapshot is from the datacenter {other:?}, and this is {own:?}"
            ));
        }
        // A cluster with an authority has recognized the snapshot by that.
        if has_keys && self.trust().authority().is_none() && self.shares_nothing_with(snapshot) {
            return Some(
                "the snapshot is from another cluster: it shares no history, no server and no management token with this one"
                    .to_owned(),
            );
        }
        None
    }

    fn lacks_own_authority(&self, snapshot: &Provenance) -> bool {
        let Some(authority) = self.trust().authority() else { return false };
        // The authority of a cluster that was taken over keeps the records that it has come from.
        let is_origin = |root: &Text| {
            !root.is_empty()
                && authority.origin.iter().any(|it| memchr::memmem::find(&it.0, root).is_some())
        };
        !self.trust().shares_authority(&snapshot.trust)
            && !snapshot.mesh_root.as_ref().is_some_and(is_origin)
    }

    /// Returns whether a token is neither built in, nor an administrator's, nor issued by the authority.
    fn has_application_tokens(&self) -> bool {
        let issued = BTreeSet::from_iter(self.trust().issued().map(|it| &it.0));
        self.tokens().any(|token| {
            token.id != ANONYMOUS
                && !issued.contains(&token.id)
                && accessor(token) != DNS_ACCESSOR
                && AclToken::legacy_form(token).kind != TokenKind::Management
        })
    }
}

#[cfg(test)]
mod tests {
    use model::{KvParts, Registration, Service};

    use super::*;
    use crate::archive::Loader;

    /// Returns the state and the provenance of a cluster with one server, one management token and one key.
    fn cluster(name: &str, address: &str, secret: &str, key: &str) -> (View, Provenance) {
        let node = Node { name: name.into(), address: address.into(), ..Node::default() };
        let service = Service { id: CONSUL.into(), name: CONSUL.into(), ..Service::default() };
        let server = Registration { node, service: Some(service), ..Registration::default() };
        let token =
            AclToken { id: secret.into(), kind: TokenKind::Management, ..AclToken::default() };
        let entry = KvParts { key: key.as_bytes(), value: b"v", ..KvParts::default() };
        let mut loader = Loader::new(1);
        let mut reader = ProvenanceReader::new(&Header::default());
        for record in [Record::Register(server), Record::Acl(token), Record::Kv(entry)] {
            let mut bytes = Vec::new();
            record.encode(&mut bytes);
            loader.add_records(&bytes).unwrap();
            reader.note(&record, &bytes[1..]);
        }
        (loader.into_view(), reader.finish())
    }

    #[test]
    fn only_a_snapshot_that_shares_nothing_is_refused_and_only_by_a_cluster_with_keys() {
        let (production, _) = cluster("prod", "10.0.0.1", "prod-secret", "app/db");
        for (name, address, secret, is_refused) in [
            ("staging", "10.0.1.1", "staging-secret", true),
            ("PROD", "10.0.1.1", "staging-secret", false),
            ("staging", "10.0.0.1", "staging-secret", false),
            ("staging", "10.0.1.1", "prod-secret", false),
        ] {
            let (_, snapshot) = cluster(name, address, secret, "app/db");
            let objection = production.objection(b"dc1", &snapshot);
            assert_eq!(objection.is_some(), is_refused, "{name} {address} {secret}: {objection:?}");
        }

        let (_, mut staging) = cluster("staging", "10.0.1.1", "staging-secret", "app/db");
        let (without_keys, _) = cluster("prod", "10.0.0.1", "prod-secret", "consul-snapshot/lock");
        assert_eq!(without_keys.objection(b"dc1", &staging), None);
        let end = TimelineEnd { timeline: model::Uuid::from_u128(1), index: 5 };
        staging.ends.push(end);
        assert_eq!(production.following(&[end]).objection(b"dc1", &staging), None);
    }
}
