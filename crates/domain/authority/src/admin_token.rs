//! Makes the admin token of [`Secrets`](crate::secrets::Secrets) the first management token.
//!
//! The server's token has only its hash, so a cluster begins with a random token in its place. Whatever ends that one ends
//! the wait too: its replacement clears the hash, and after its deletion there is no token to take over.

use model::trust::{ClusterSettings, TrustChange, TrustRow};
use model::{AclToken, TokenId};

use crate::tokens;

/// Returns the change that gives the first management token, which is `random` until now, the awaited secret.
pub fn claim(cluster: &ClusterSettings, random: &AclToken, secret: TokenId) -> TrustChange {
    let mut change = TrustChange {
        new_tokens: vec![tokens::with_secret(random, &secret)],
        deleted_tokens: vec![cluster.management_token.clone()],
        ..TrustChange::default()
    };
    let claimed = ClusterSettings {
        management_token: secret,
        admin_token_hash: model::Text::default(),
        ..cluster.clone()
    };
    change.put(Some(TrustRow::Cluster(cluster.clone())), TrustRow::Cluster(claimed));
    change
}
