//! The restore with which a first server begins, before any other agent can see it.

use std::io::BufReader;
use std::sync::Arc;
use std::time::Duration;

use locks::Mutex;
use model::history::{Configure, HistoryOp};
use model::{Command, Error, Index, RestoreBegin, RestoreCommit, Text, TokenId, TokenKind};
use rpc::{ByteStream, RestoreSummary};
use state::archive::{Header, Loader, UnknownRecords};
use state::{TrustTable, View};

use super::{Exact, READ_SIZE, Restorer, VerifiedArchive};
use crate::acl::built_in;
use crate::generation::Generations;
use crate::proposer::stamp::Author;
use crate::restore;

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
    /// Whether the server begins another cluster. It then gets a [copy](View::to_copy) of the state, and begins no
    /// generation that follows the snapshot's.
    pub is_clone: bool,
    /// The prefixes of the keys that such a copy leaves out.
    pub skipped_prefixes: Vec<Text>,
    /// The prefixes of the keys that history must not record. No snapshot has this setting.
    pub unrecorded_prefixes: Vec<Text>,
    /// The lowest rank of the new generation, whatever the clock says.
    pub rank_min: u64,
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
    restorer: &Restorer,
    generations: &Generations,
    options: RebuildOptions,
    source: RebuildSource,
) -> Result<Rebuilt, Error> {
    let RebuildOptions { is_clone, rank_min, .. } = options;
    exclude_from_history(restorer, &options.unrecorded_prefixes).await?;
    let (trust, summary) = match source {
        RebuildSource::Archive(archive, margin) => {
            let (mut checked, Exact) =
                restore::verify_revised(&restorer.local, None, archive, Exact).await?;
            checked.snapshot_index = checked.snapshot_index.saturating_add(margin);
            if is_clone {
                let (index, summary) =
                    (checked.snapshot_index, restore::summarize(&checked.verified));
                (adopt(restorer, &options, load(checked)?, index).await?, summary)
            } else {
                let trust = checked.verified.provenance.trust.clone();
                (trust, restore::replicate(restorer, &Author::Leader, checked, None, None).await?)
            }
        }
        RebuildSource::Built(view, index) => {
            (adopt(restorer, &options, view, index).await?, RestoreSummary::default())
        }
    };
    if !is_clone {
        let marked = generations.files.rebuild(restorer.local.consensus.id(), rank_min).await;
        marked
            .map_err(|error| Error::Internal(format!("cannot record the generation: {error}")))?;
    }
    let view = restorer.local.state.view();
    let has_first_token = trust.cluster().is_some_and(|it| manages(&view, &it.management_token));
    Ok(Rebuilt { trust, has_first_token, summary })
}

/// Sets the exclusions of history. The timeline that the restore begins then has them too.
async fn exclude_from_history(restorer: &Restorer, prefixes: &[Text]) -> Result<(), Error> {
    if prefixes.is_empty() {
        return Ok(());
    }
    let settings = Configure {
        exclude_prefixes: Some(prefixes.to_vec()),
        timeline: restorer.local.ids.generate(),
        ..Configure::default()
    };
    let command = Command::History(Box::new(HistoryOp::Configure(settings)));
    restorer.proposer.propose(command).await.map(drop)
}

/// Loads the state of an archive. It blocks, which delays nobody, since the server is alone and has no listener.
fn load(checked: VerifiedArchive) -> Result<View, Error> {
    let state = BufReader::with_capacity(READ_SIZE, checked.state);
    let loaded = state::archive::load(state, UnknownRecords::Skip, None).map(Loader::into_view);
    loaded.map_err(|error| {
        Error::Internal(format!("cannot read the checked snapshot again: {error}"))
    })
}

/// Commits a restore whose state is in memory, and replaces the log, which lacks that state, by a checkpoint.
async fn adopt(
    restorer: &Restorer,
    options: &RebuildOptions,
    mut view: View,
    snapshot_index: Index,
) -> Result<TrustTable, Error> {
    let (local, proposer, trust) = (&restorer.local, &restorer.proposer, view.trust().clone());
    if options.is_clone {
        view = view.to_copy(&options.skipped_prefixes, &mut || local.ids.generate())?;
    }
    let Header { last_index, follows, .. } = view.header();
    let (id, follows) = (local.ids.generate(), follows.unwrap_or_default());
    let begin = RestoreBegin { id, last_index, snapshot_index, part: None, follows };
    proposer.propose(Command::RestoreBegin(begin)).await?;
    *restorer.built.lock() = Some(view);
    let hash = wire::sha256::Hasher::default().finish();
    let commit = RestoreCommit { id, chunks: 0, hash, terms: None };
    proposer.propose(Command::RestoreCommit(commit)).await?;
    built_in::ensure_tokens(local, proposer).await?;
    let (committed, failed) = (local.state.view().log_index(), |it| {
        Error::Internal(format!("cannot write the state: {it}"))
    });
    while !local.consensus.erase_step(committed).await.map_err(failed)? {
        tokio::time::sleep(ERASE_POLL).await;
    }
    Ok(trust)
}

fn manages(view: &View, secret: &TokenId) -> bool {
    // The legacy form has rules if the token expires, or has further policies.
    let token = view.token(&secret.0).map(model::AclToken::legacy_form);
    token.is_some_and(|it| it.kind == TokenKind::Management && it.rules.is_empty())
}
