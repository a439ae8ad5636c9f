//! The last step of a rebuild: completes the built state with what the stores know of the time after it.
//!
//! Only the data comes from the chosen point. A key, an authority or a node that was retired later stays retired.

use model::backup::Settings;
use model::history::TimelineEnd;
use state::View;
use state::archive::TokenRule;

use super::{Failure, Inheritance, KeyHistory, Newest, Reader, Revision, Wish};
use crate::Encryption;
use crate::history::{Built, Event, ReadError};

/// What a rebuild needs beside the stores and the built state.
#[derive(Clone, Copy)]
pub struct Terms<'a> {
    /// The point that was asked for.
    pub wish: &'a Wish,
    /// What the snapshots of all stores in reach say of their recipients.
    pub keys: &'a KeyHistory,
    /// What becomes of tokens that were deleted after the point.
    pub token_rule: TokenRule,
    /// The time in milliseconds since 1970, which decides which tokens have expired.
    pub now_ms: u64,
    /// Returns the settings of the backup that a state records. Only the servers know where each release has put them.
    pub recorded_backup: &'a dyn Fn(&View) -> Option<Settings>,
}

impl std::fmt::Debug for Terms<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Terms").field("wish", self.wish).finish_non_exhaustive()
    }
}

/// What a rebuilt cluster begins with.
#[derive(Debug)]
pub struct Succession {
    /// The state at the point, with the newest authority.
    pub built: Built,
    /// The settings of its backup.
    pub inheritance: Inheritance,
    /// What has happened after the point; `None` for the latest one.
    pub later: Option<LaterState>,
}

/// The furthest state that continues a point.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LaterState {
    /// Its last record.
    pub end: TimelineEnd,
    /// Why a state that is later still can't be built, if a store has one.
    pub unbuilt: Option<String>,
    /// What an operator should know about the tokens.
    pub tokens: Vec<String>,
    /// What an operator should know about the members, unless they stay with a cloned cluster.
    pub members: Vec<String>,
}

impl Reader<'_> {
    /// Completes the state that [`Self::build`] has returned.
    ///
    /// # Errors
    /// If a store or this machine fails.
    pub async fn succeed(
        &self,
        mut built: Built,
        terms: Terms<'_>,
        report: &mut dyn FnMut(Event),
    ) -> Result<Succession, Failure> {
        // Some stores may have been found only after the build.
        for timelines in self.contents {
            built.follow(timelines);
        }
        let at_point = (terms.recorded_backup)(&built.view);
        if terms.wish.is_latest() {
            let inheritance = Inheritance::of_latest(at_point, terms.keys);
            return Ok(Succession { built, inheritance, later: None });
        }

        let Newest { built: newest, unbuilt } = self.newest(Some(&built), report).await?;
        let newest = newest.as_ref().unwrap_or(&built);
        let end = TimelineEnd { timeline: newest.timeline, index: newest.point.index };
        let mut followed = newest.view.timeline_ends().unwrap_or_default();
        followed.push(end);
        let recorded = (terms.recorded_backup)(&newest.view);
        let mut inheritance =
            Inheritance::of_earlier_point(at_point, recorded, &followed, terms.keys);
        if let Some((store, _)) = &unbuilt
            && let Some(settings) = &mut inheritance.newest
        {
            settings.recipients = self.recorded_recipients(*store).await?;
        }

        let Revision { view, tokens, members } =
            Revision::new(&built.view, &newest.view, terms.token_rule, terms.now_ms);
        built.view = view;
        let unbuilt = unbuilt.map(|(_, cause)| cause);
        let later = LaterState { end, unbuilt, tokens, members };
        Ok(Succession { built, inheritance, later: Some(later) })
    }

    /// Returns the recipients of a store whose newest state can't be built. The store names them without a key.
    async fn recorded_recipients(&self, store: usize) -> Result<Vec<String>, Failure> {
        match Encryption::of(&self.stores[store]).await {
            Ok(encryption) => {
                Ok(encryption.into_recipients().iter().map(ToString::to_string).collect())
            }
            Err(error) => Err(Failure { store, error: ReadError::from(error).into() }),
        }
    }
}
