//! The restore with which a first server begins, before any other agent can see it.

use std::collections::BTreeSet;

use model::{Error, Index, Text, TokenId, TokenKind};
use rpc::{ByteStream, RestoreSummary};
use store::archive::{Credentials, Revision};
use store::{TrustTable, View};

use crate::core::Core;
use crate::history::Author;
use crate::restore::{self, Reviser};

/// How a first server departs from its snapshot.
#[derive(Debug, Clone, Default)]
pub struct RebuildOptions {
    /// What is added to the snapshot's index, since clients may have seen later ones.
    pub index_margin: Index,
    /// The secrets of the tokens to leave out.
    pub deleted_tokens: BTreeSet<TokenId>,
    /// Whether the server begins another cluster. It then gets neither the snapshot's authority nor the tokens that this has
    /// issued, and begins no generation that follows the snapshot's.
    pub is_clone: bool,
    /// The prefix of the keys to leave out.
    pub omitted_keys: Option<Text>,
    /// The lowest rank of the new generation, whatever the clock says.
    pub rank_min: u64,
}

impl Reviser for RebuildOptions {
    fn revise(&mut self, snapshot: &Credentials) -> Revision {
        let mut omitted_tokens = self.deleted_tokens.clone();
        if self.is_clone {
            let first = snapshot.trust.cluster().map(|it| &it.management_token);
            omitted_tokens.extend(snapshot.trust.nodes().map(|it| &it.token).chain(first).cloned());
            let dns = snapshot.tokens.iter().filter(|token| {
                token
                    .details
                    .as_ref()
                    .is_some_and(|it| it.accessor == authority::tokens::DNS_ACCESSOR)
            });
            omitted_tokens.extend(dns.map(|it| TokenId(it.id.clone())));
        }
        let (omits_authority, omitted_keys) = (self.is_clone, self.omitted_keys.clone());
        Revision { omitted_tokens, omits_authority, omitted_keys, added_token: None }
    }
}

/// The result of a rebuild.
#[derive(Debug, Clone)]
pub struct Rebuilt {
    /// The authority in the snapshot.
    pub trust: TrustTable,
    /// Whether the first management token of that authority still manages the restored cluster, without limits.
    pub has_first_token: bool,
    /// What was left out.
    pub summary: RestoreSummary,
}

pub(crate) async fn rebuild(
    core: &Core,
    options: RebuildOptions,
    archive: ByteStream,
) -> Result<Rebuilt, Error> {
    let (mut checked, RebuildOptions { index_margin, is_clone, rank_min, .. }) =
        restore::verify_revised(&core.local, None, archive, options).await?;
    checked.snapshot_index = checked.snapshot_index.saturating_add(index_margin);
    checked.verified.follows.retain(|_| !is_clone);
    let trust = checked.credentials.trust.clone();
    if checked.verified.finished.is_some() {
        // First, since the restore gives the rows the form of this cluster.
        crate::upgrade::found(&core.proposer).await?;
    }
    let summary = restore::replicate(core, &Author::Leader, checked, None).await?;
    if !is_clone {
        let marked =
            core.local.generations.files.rebuild(core.local.consensus.id(), rank_min).await;
        marked
            .map_err(|error| Error::Internal(format!("cannot record the generation: {error}")))?;
    }
    let view = core.local.state.view();
    let has_first_token = trust.cluster().is_some_and(|it| manages(&view, &it.management_token));
    Ok(Rebuilt { trust, has_first_token, summary })
}

fn manages(view: &View, secret: &TokenId) -> bool {
    // The legacy form has rules if the token expires, or has further policies.
    let token = view.token(&secret.0).map(model::AclToken::legacy_form);
    token.is_some_and(|it| it.kind == TokenKind::Management && it.rules.is_empty())
}
