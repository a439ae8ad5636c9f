//! Builds the state for a rebuild from a continuous backup: from the store that is furthest, and with the newest authority.

use anyhow::{Result, bail};
use backup::history::{At, Built, Latest, ReadError, Timelines, heads};
use backup::stores::StoreSettings;
use backup::{Depth, Encryption};
use daemon::run::{Fetched, Later, readable_stores, recorded_backup};
use model::backup::Settings;
use snapshots::TokenRule;

use super::Successor;
use crate::command::http;
use crate::command::snapshot::{consent, point, printable, source, stores};
use crate::console::Console;
use crate::flags::Parsed;

/// The most nodes that a warning names.
const NODES_MAX: usize = 100;

/// The command line of a rebuild, a clone or a rehearsal.
pub(super) struct Rebuild<'a, 'c> {
    pub(super) parsed: &'a Parsed,
    pub(super) console: &'a mut Console<'c>,
    pub(super) successor: Option<Successor<'a>>,
    /// Whether later writes may exist that can't be used.
    pub(super) has_doubts: bool,
}

impl Rebuild<'_, '_> {
    pub(super) fn warn(&mut self, text: &str) {
        self.console.eprintln(format_args!("Warning: {}", printable(text)));
    }

    fn doubt(&mut self, text: &str) {
        self.has_doubts = true;
        self.warn(text);
    }

    /// Builds a point of a store, whose ends are `timelines`.
    pub(super) fn build(
        &mut self,
        store: Option<&str>,
        at: At,
        mut timelines: Timelines,
    ) -> Result<(Built, Fetched)> {
        let mut built = match point::build(store, at, self.parsed, self.console) {
            Ok(built) => built,
            Err(error)
                if matches!(
                    error.downcast_ref(),
                    Some(point::Unread { why: ReadError::Local(_), .. })
                ) =>
            {
                return Err(error);
            }
            // The point may be in a further store of the configuration.
            Err(error) => {
                let Some(ahead) = self.store_ahead(&Settings::default(), &mut timelines.clone())
                else {
                    if self.successor.is_some() && error.is::<point::Unrestorable>() {
                        self.warn("if the cluster had another store, that one may have this point; name it instead");
                    }
                    return Err(error);
                };
                self.warn(&format!("the store {ahead} has later writes, so it is used instead"));
                point::build(Some(&ahead), at, self.parsed, self.console)?
            }
        };
        let ahead =
            self.store_ahead(&recorded_backup(&built.view).unwrap_or_default(), &mut timelines);
        let mut fetched = Fetched { rank: timelines.highest_rank, ..Fetched::default() };
        if !point::is_latest(self.parsed) {
            self.take_newest(ahead.as_deref().or(store), &mut built, &mut fetched)?;
            built.follow(&timelines);
        } else if let Some(ahead) = ahead {
            match point::build(Some(&ahead), at, self.parsed, self.console) {
                Ok(further) => {
                    self.warn(&format!(
                        "the store {ahead} has later writes, so it is used instead"
                    ));
                    built = further;
                }
                Err(error) if error.is::<point::Unread>() || error.is::<stores::Unlisted>() => {
                    self.warn(&format!(
                        "the store {ahead} has later writes, so the rebuild needs it"
                    ));
                    return Err(error);
                }
                Err(error) => self.doubt(&format!(
                    "the store {ahead} has later writes, but cannot be used: {}",
                    first_line(&error)
                )),
            }
        }
        Ok((built, fetched))
    }

    /// Returns the lost cluster's store that is furthest ahead of `timelines`, which become its own.
    fn store_ahead(&mut self, lost: &Settings, timelines: &mut Timelines) -> Option<String> {
        let (mut ahead, mut rank, mut others) = (None, timelines.highest_rank, Vec::new());
        for store in readable_stores(self.successor?.settings, lost) {
            let listed = stores::list_ends(Depth::Recent, Some(&store), self.parsed, self.console);
            let has_failed = listed.as_ref().is_err_and(|it| it.is::<stores::Unlisted>());
            let other = listed.map_err(|it| first_line(&it)).and_then(|mut listed| {
                let other = listed.pop().map(|(_, it)| it).filter(|it| !it.all.is_empty());
                other.ok_or_else(|| "it is empty; is its volume mounted?".to_owned())
            });
            rank = other.iter().fold(rank, |rank, it| rank.max(it.highest_rank));
            match other {
                Ok(other) if matches!(heads(&[timelines, &other]), Ok(Latest::Timeline(it)) if it.store == 1) => {
                    (ahead, *timelines) = (Some(store), other)
                }
                Ok(other) => {
                    if let Err(why) = other.check_latest() {
                        self.doubt(&format!("the store {store} may have later writes: {why}"));
                    }
                    others.push((store, other));
                }
                Err(why) if lost.stores.iter().any(|it| lost.url(it) == store) => {
                    self.doubt(&format!(
                        "the lost cluster also saved to {store}, which may have later writes: {why}"
                    ));
                }
                Err(why) if has_failed => {
                    self.doubt(&format!("the store {store} may have later writes: {why}"));
                }
                // The configuration names a new store.
                Err(_) => {}
            }
        }
        for (store, other) in others {
            if let Err(conflict) = heads(&[timelines, &other]) {
                self.doubt(&format!(
                    "the store {store} has writes that this rebuild lacks: {conflict}"
                ));
            }
        }
        timelines.highest_rank = rank;
        ahead
    }

    /// Gives the state at a point the newest authority, and says what has changed since.
    fn take_newest(
        &mut self,
        store: Option<&str>,
        built: &mut Built,
        fetched: &mut Fetched,
    ) -> Result<()> {
        let (newest, cause) = point::build_furthest(store, built, self.parsed, self.console)?;
        let rule = consent::token_rule(self.parsed)?;
        match &cause {
            Some(cause) if rule == TokenRule::OmitAll => {
                bail!("-keep-deleted-tokens needs the newest state of the store: {cause}")
            }
            Some(cause) => self.doubt(&format!(
                "the newest state can't be built, so tokens that were deleted after index {} are valid again, and so are \
                 nodes and authorities that were retired since: {cause}",
                newest.as_ref().unwrap_or(built).point.index
            )),
            None => {}
        }
        let newest = newest.map_or_else(|| built.view.clone(), |it| it.view);
        let at_point = recorded_backup(&built.view);
        if let Some((successor, mut settings)) =
            self.successor.zip(recorded_backup(&newest).or(at_point.clone()))
        {
            if cause.is_some() {
                settings.recipients = self.recorded_recipients(store)?;
            }
            let keys = source::identities(self.parsed, self.console)?.map(|it| it.recipients());
            fetched.later = Some(Later {
                at_point: at_point.unwrap_or_default(),
                newest: settings,
                matched: keys.iter().flatten().map(ToString::to_string).collect(),
                keeps_added: successor.keeps_later_settings,
            });
        }
        let (before, now) = (built.view.trust(), newest.trust());
        let joined = now
            .nodes()
            .filter(|it| before.node(&it.node).is_none_or(|old| old.key_hash != it.key_hash));
        let joined = Vec::from_iter(joined.map(|it| format!("{:?}", it.node)));
        let dropped =
            now.join_tokens().filter(|it| before.join_tokens().all(|old| old.id != it.id)).count();
        if self.successor.is_some() && !joined.is_empty() {
            self.warn(&format!(
                "{} node(s) have joined after the point, and stay members; end those of an intruder with 'consul tls revoke': {}",
                joined.len(),
                joined[..joined.len().min(NODES_MAX)].join(", ")
            ));
        }
        if self.successor.is_some() && dropped > 0 {
            self.warn(&format!("{dropped} join token(s) from after the point are left out"));
        }
        let (view, tokens) =
            built.view.with_authority_of(&newest).with_deletions_of(&newest, rule, point::now_ms());
        built.view = view;
        tokens.warnings().iter().for_each(|it| self.warn(it));
        Ok(())
    }

    /// Returns the recipients that a store records, which needs no key.
    fn recorded_recipients(&mut self, store: Option<&str>) -> Result<Vec<String>> {
        let listed = stores::list_to(Depth::Recent, store, self.parsed, self.console)?;
        let read = |settings: &StoreSettings| {
            let store = stores::open(settings, self.console)?;
            http::block_on(async { Ok(Encryption::of(&*store).await?.into_recipients()) })
        };
        let keys = listed.first().map(|it| read(&it.settings)).transpose()?;
        Ok(keys.iter().flatten().map(ToString::to_string).collect())
    }
}

fn first_line(error: &anyhow::Error) -> String {
    let text = error.to_string();
    text.lines().next().unwrap_or_default().trim_start_matches("Error: ").to_owned()
}
