//! Acts on revocations: TLS ends the connections of other revoked nodes, and a revoked agent says that it is one.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use authority::directory::{Directory, Identity};
use authority::revocation;
use config::Settings;
use gossip::{Gossip, Member};
use model::{Error, Text};
use protocol::GenerationTag;
use rpc::RemoteBackend;
use server::{Server, TrustTable};
use tls::Tls;

/// Tells an agent's callers that its own node is revoked. Clones share the state.
#[derive(Clone)]
pub struct Notice {
    text: String,
    /// Makes the agent answer requests with an error.
    refuse: Arc<dyn Fn(Error) + Send + Sync>,
    is_shown: Arc<AtomicBool>,
}

impl fmt::Debug for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Notice").finish_non_exhaustive()
    }
}

impl Notice {
    /// Returns the notice of a server. It stays in gossip, where it may still learn of a newer generation.
    pub fn of_server(settings: &Settings, server: Arc<Server>) -> Self {
        Self::new(settings, Arc::new(move |error| server.set_revoked(error)))
    }

    /// Returns the notice of a client agent, which also withdraws from its pool.
    pub fn of_client(settings: &Settings, servers: RemoteBackend, lan: Gossip) -> Self {
        let refuse = move |error| {
            servers.set_revoked(error);
            lan.withdraw();
        };
        Self::new(settings, Arc::new(refuse))
    }

    fn new(settings: &Settings, refuse: Arc<dyn Fn(Error) + Send + Sync>) -> Self {
        let directory = Directory::of(&settings.node.data_dir.clone().unwrap_or_default());
        let remedy = if settings.identity.is_enrolled { " with a join token" } else { "" };
        let text = format!(
            "this node was revoked, or another has taken its name; to join again, stop the agent of {:?}, remove {} and start it{remedy}",
            settings.node.name,
            directory.to_discard(settings.server.enabled).display(),
        );
        Self { text, refuse, is_shown: Arc::default() }
    }

    /// Shows it until the agent stops. Further calls do nothing.
    pub(crate) fn show(&self) {
        if self.is_shown.swap(true, Ordering::Relaxed) {
            return;
        }
        (self.refuse)(Error::Unavailable(self.text.clone()));
    }

    /// Returns whether it is shown.
    pub fn is_shown(&self) -> bool {
        self.is_shown.load(Ordering::Relaxed)
    }
}

/// Returns the gossip tag by which servers tell this agent from other holders of its name.
pub fn holder_tag(
    settings: &Settings,
    identity: Option<&Identity>,
) -> std::io::Result<Option<(String, String)>> {
    let Some(data_dir) = identity.and(settings.node.data_dir.as_deref()) else { return Ok(None) };
    let key_hash = authority::hash(&Directory::of(data_dir).key()?.public_key());
    Ok(Some((revocation::TAG.to_owned(), revocation::tag(&settings.node.name, &key_hash))))
}

/// Returns the keys of the servers that an agent refuses. `alive` are the servers in its pool.
pub(crate) fn barred(identity: &Identity, alive: &[Member]) -> Vec<Text> {
    identity.barred_servers(|key, generation| {
        alive.iter().any(|server| {
            let announced =
                server.tags.get(GenerationTag::NAME).and_then(|text| GenerationTag::parse(text));
            announced.is_some_and(|announced| announced.id.0 == generation)
                && server.tags.get(revocation::TAG) == Some(&revocation::tag(&server.name, key))
        })
    })
}

/// Bars the servers that an agent has heard of, and the nodes in a server's table.
pub(crate) fn enforce(tls: &Tls, heard: &[Text], table: &TrustTable) {
    let keys = heard.iter().chain(table.revoked().map(|row| &row.key_hash));
    tls.set_revoked(keys.map(|key_hash| key_hash.to_vec()).collect());
}

/// Bars the servers that an agent had heard of when it saved its identity. Call it before any connection.
pub fn enforce_saved(tls: &Tls, identity: Option<&Identity>) {
    let heard = identity.map(|identity| barred(identity, &[])).unwrap_or_default();
    enforce(tls, &heard, &TrustTable::default());
}

/// Enforces the revocations in a server's state at once. The returned future enforces later ones, and never ends.
pub(crate) fn follow(
    tls: Tls,
    identity: Option<Identity>,
    server: Arc<Server>,
) -> impl Future<Output = ()> {
    let heard = barred(&identity.unwrap_or_default(), &[]);
    let mut table = server.trust();
    enforce(&tls, &heard, &table);
    async move {
        loop {
            table = server.changed_trust(&table).await;
            enforce(&tls, &heard, &table);
        }
    }
}
