//! The restore with which a first server begins, before any other agent can see it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use locks::Mutex;
use model::{Command, Error, Index, RestoreBegin, RestoreCommit, Text, TokenId, TokenKind};
use rpc::{ByteStream, RestoreSummary};
use store::archive::{Credentials, Header, Revision};
use store::{TrustTable, View};

use crate::core::Core;
use crate::history::Author;
use crate::restore::{self, Reviser};

/// How often a rebuild looks whether its log is gone.
const ERASE_POLL: Duration = Duration::from_millis(2);

/// The state that the next commit of a restore takes in place of chunks.
pub(crate) type BuiltState = Arc<Mutex<Option<View>>>;

/// What a rebuild begins with.
#[derive(Debug)]
pub enum RebuildSource {
    /// A snapshot, and what is added to its index, since clients may have seen later ones.
    Archive(ByteStream, Index),
    /// The state of a continuous backup, and the index above which the cluster goes on.
    Built(View, Index),
}

/// How a first server departs from its snapshot.
#[derive(Debug, Clone, Default)]
pub struct RebuildOptions {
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
    source: RebuildSource,
) -> Result<Rebuilt, Error> {
    let RebuildOptions { is_clone, rank_min, .. } = options;
    let (trust, summary) = match source {
        RebuildSource::Archive(archive, margin) => {
            replicate(core, options, archive, margin).await?
        }
        RebuildSource::Built(view, index) => {
            (adopt(core, options, view, index).await?, RestoreSummary::default())
        }
    };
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

async fn replicate(
    core: &Core,
    options: RebuildOptions,
    archive: ByteStream,
    margin: Index,
) -> Result<(TrustTable, RestoreSummary), Error> {
    let (mut checked, options) =
        restore::verify_revised(&core.local, None, archive, options).await?;
    checked.snapshot_index = checked.snapshot_index.saturating_add(margin);
    checked.verified.follows.retain(|_| !options.is_clone);
    let trust = checked.credentials.trust.clone();
    Ok((trust, restore::replicate(core, &Author::Leader, checked, None).await?))
}

/// Commits a restore whose state is in memory, and replaces the log, which lacks that state, by a checkpoint.
async fn adopt(
    core: &Core,
    mut options: RebuildOptions,
    view: View,
    snapshot_index: Index,
) -> Result<TrustTable, Error> {
    let (local, proposer, credentials) = (&core.local, &core.proposer, Credentials::of(&view));
    let Header { last_index, follows, .. } = view.header();
    let (id, follows) =
        (local.ids.generate(), follows.filter(|_| !options.is_clone).unwrap_or_default());
    let begin = RestoreBegin { id, last_index, snapshot_index, part: None, follows };
    proposer.propose(Command::RestoreBegin(begin)).await?;
    *local.built.lock() = Some(options.revise(&credentials).apply(&view));
    let commit = RestoreCommit { id, chunks: 0, hash: wire::sha256::Hasher::default().finish() };
    proposer.propose(Command::RestoreCommit(commit)).await?;
    crate::leader::ensure_tokens(local, proposer).await?;
    let (committed, failed) = (local.state.view().log_index(), |it| {
        Error::Internal(format!("cannot write the state: {it}"))
    });
    while !local.consensus.erase_step(committed).await.map_err(failed)? {
        tokio::time::sleep(ERASE_POLL).await;
    }
    Ok(credentials.trust)
}

fn manages(view: &View, secret: &TokenId) -> bool {
    // The legacy form has rules if the token expires, or has further policies.
    let token = view.token(&secret.0).map(model::AclToken::legacy_form);
    token.is_some_and(|it| it.kind == TokenKind::Management && it.rules.is_empty())
}
