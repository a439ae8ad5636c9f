//! Compares a snapshot with the running cluster: whether it is the wrong file, and which of its tokens stay deleted.

use std::sync::Arc;

use model::takeover::Phase;
use model::{Error, Index, NeededOption, Text};
use rpc::RestoreSummary;
use scheduler::{Priority, offload};
use state::archive::{Credentials, Provenance, Revision, TokenReview, TokenRule};
use state::{StoreReader, View, WatchSet};

use super::Reviser;
use crate::local::{LocalServer, directory};

/// The warning for a snapshot whose agents can't reach the cluster that restores it.
const OTHER_AUTHORITY: &str = "the snapshot is from another cluster with its own authority, and this restore brings back neither \
    that authority nor its gossip key, so the agents of that cluster can't join this one. If its servers are lost, stop these \
    servers, and start one on an empty data directory with 'consul agent -server -init -restore=BACKUP'";

/// Returns whether a snapshot is known to be from this cluster, so that its agents that still run are in this pool.
///
/// It then has the authority with which they have joined, or one of the present servers. Shared timelines and tokens prove
/// nothing, since the restore of another cluster's snapshot leaves those behind too.
pub(crate) fn is_own(local: &LocalServer, snapshot: &Provenance) -> bool {
    let Some(gossip) = local.gossip.as_ref().filter(|_| local.gate.is_serving()) else {
        return false;
    };
    let has_authority = local.config.trust.is_enrolled
        && snapshot.trust.shares_authority(local.state.view().trust());
    let servers = directory::server_members(gossip);
    let mut ids = servers.iter().filter_map(directory::node_id);
    has_authority || ids.any(|id| snapshot.server_ids.contains(&Text::from(id)))
}

/// The comparison of a snapshot with the running cluster.
pub(crate) struct Review {
    state: StoreReader,
    now_ms: u64,
    /// `None` for a takeover, whose restore is exact.
    rule: Option<TokenRule>,
    /// The name of this datacenter; `None` if it takes any snapshot.
    datacenter: Option<Text>,
    /// Whether an objection only gets reported.
    tolerates_objection: bool,
    is_whole: bool,
    is_dry_run: bool,
    /// The secret of the request's token.
    caller: Text,
    objection: Option<String>,
    tokens: TokenReview,
    /// The index of the ACLs at which `tokens` was computed.
    acl_index: Index,
}

impl Review {
    pub(crate) fn new(local: &LocalServer, options: &rpc::RestoreOptions) -> Self {
        let rule =
            TokenRule::of_flags(options.revives_deleted_tokens, options.keeps_deleted_tokens);
        let is_takeover = local.gate.phase() == Phase::Awaiting;
        let takes_anything = is_takeover || local.config.is_dev;
        Self {
            state: local.state.clone(),
            now_ms: local.clock.now_ms(),
            rule: Some(rule).filter(|it| !is_takeover || *it == TokenRule::OmitAll),
            datacenter: (!takes_anything).then(|| local.config.datacenter.as_str().into()),
            tolerates_objection: options.foreign || options.dry_run,
            is_whole: options.part.is_none(),
            is_dry_run: options.dry_run,
            caller: options.token.clone(),
            objection: None,
            tokens: TokenReview::default(),
            acl_index: 0,
        }
    }

    fn compare_tokens(&mut self, snapshot: &Credentials, live: &View) {
        self.acl_index = live.acl_index(&mut WatchSet::disabled());
        if let Some(rule) = self.rule {
            self.tokens = live.review_tokens(snapshot, rule, self.now_ms);
        }
    }

    /// Returns what a dry run reports beside the changes.
    pub(crate) fn into_preview(self) -> RestoreSummary {
        let (deleted_tokens, objection) = (self.tokens.listed(), self.objection);
        RestoreSummary { deleted_tokens, objection, ..RestoreSummary::default() }
    }

    /// Returns what the restore reports about access. It is called before the commit, since tokens may have been deleted meanwhile.
    ///
    /// # Errors
    /// If such a token has to stay deleted, and its record is in the log already.
    pub(crate) async fn conclude(
        mut self,
        snapshot: Arc<Credentials>,
    ) -> Result<RestoreSummary, Error> {
        let live = self.state.view();
        if snapshot.tokens.is_empty() || live.acl_index(&mut WatchSet::disabled()) == self.acl_index
        {
            return Ok(self.summary(&snapshot, &live));
        }
        let compare_again = move || {
            let omitted = self.tokens.omitted();
            self.compare_tokens(&snapshot, &live);
            if self.tokens.omitted() != omitted {
                return Err(Error::Unavailable(
                    "a token of the snapshot was deleted or created during the restore; nothing was changed, repeat it".to_owned(),
                ));
            }
            Ok(self.summary(&snapshot, &live))
        };
        offload(Priority::Normal, compare_again).await
    }

    fn summary(&self, snapshot: &Credentials, live: &View) -> RestoreSummary {
        let saved = &snapshot.provenance.trust;
        let is_other =
            self.is_whole && saved.cluster().is_some() && !saved.shares_authority(live.trust());
        let mut warnings = Vec::from_iter(is_other.then(|| OTHER_AUTHORITY.to_owned()));
        warnings.extend(self.tokens.warnings());
        let stay_deleted = self.rule != Some(TokenRule::Revive);
        let deleted_tokens = if stay_deleted { self.tokens.listed() } else { Vec::new() };
        RestoreSummary { warnings, deleted_tokens, ..RestoreSummary::default() }
    }
}

impl Reviser for Review {
    /// Refuses a snapshot that is known to be wrong, and returns what keeps the deleted tokens deleted.
    fn revise(&mut self, snapshot: &Credentials) -> Result<Revision, Error> {
        let live = self.state.view();
        self.objection =
            self.datacenter.as_ref().and_then(|it| live.objection(it, &snapshot.provenance));
        if let Some(why) = self.objection.as_ref().filter(|_| !self.tolerates_objection) {
            return Err(NeededOption::Foreign.refusal(&format!(
                "{why}. Nothing was changed; check that this is the right file and the right cluster"
            )));
        }
        self.compare_tokens(snapshot, &live);
        let mut revision = self.tokens.revision(snapshot, live.token(&self.caller).map(|it| &**it));
        if self.is_dry_run && self.is_whole {
            live.keep_issued_tokens(snapshot, &mut revision);
        }
        Ok(revision)
    }
}
