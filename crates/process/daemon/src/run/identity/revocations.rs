//! Passes the revoked keys to TLS, which ends the connections to and from their holders.

use std::sync::Arc;

use authority::directory::Identity;
use server::{Server, TrustTable};
use tls::Tls;

/// Bars the servers that an agent has heard of, and the nodes in a server's table.
pub(in crate::run) fn enforce(tls: &Tls, identity: Option<&Identity>, table: &TrustTable) {
    let heard = identity.iter().flat_map(|it| &it.revoked_servers);
    let keys = heard.chain(table.revoked().map(|it| &it.key_hash));
    tls.set_revoked(keys.map(|it| it.to_vec()).collect());
}

/// Enforces the revocations in a server's state at once. The returned future enforces later ones, and never ends.
pub(in crate::run) fn follow(
    tls: Tls,
    identity: Option<Identity>,
    server: Arc<Server>,
) -> impl Future<Output = ()> {
    let mut table = server.trust();
    enforce(&tls, identity.as_ref(), &table);
    async move {
        loop {
            table = server.changed_trust(&table).await;
            enforce(&tls, identity.as_ref(), &table);
        }
    }
}
