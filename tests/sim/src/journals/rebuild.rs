//! Checks the real rebuild against the observer: what `latest` stands for, the state that it builds, and the keys that the
//! next cluster inherits.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use backup::history::{At, Latest, Timelines, heads};
use backup::rebuild::{Plan, Reader, Succession, Terms, Wish};
use backup::{Defaulted, Retention};
use bytes::Bytes;
use client::{Client, Config, Pieces, Request, Response, Transport};
use futures::future::BoxFuture;
use model::history::{Kind, RecordId};
use model::{Index, KvVerb, Text, Uuid};
use snapshots::TokenRule;
use snapshots::seal::Identities;
use state::View;
use uploader::{Clock, Destination, Environment, Settings, VerifyMode};

use super::caller::Caller;
use super::truth::{Run, StepId, Truth};
use super::{MASTER_TOKEN, copy, rows};
use crate::backups::{Host, LATEST, Listings, SimStore, no_rebuild};
use crate::check::Violation;
use crate::clients::kv;
use crate::world::within;

/// The key that stands in for the backup's replicated settings, which only a cluster with an authority has in its state.
const RECIPIENT_KEY: &str = "backup/recipient";

/// The identities of the 32 bytes 1 and 2. They are fixed, since their recipients are in the log.
const OLD_IDENTITY: &str =
    "AGE-SECRET-KEY-1QYQSZQGPQYQSZQGPQYQSZQGPQYQSZQGPQYQSZQGPQYQSZQGPQYQSZ9K4CN";
const NEW_IDENTITY: &str =
    "AGE-SECRET-KEY-1QGPQYQSZQGPQYQSZQGPQYQSZQGPQYQSZQGPQYQSZQGPQYQSZQGPQ0N3JDM";

fn identity(text: &str) -> Identities {
    Identities::read(text.as_bytes()).expect("it is an identity")
}

fn recorded_backup(view: &View) -> Option<model::backup::Settings> {
    let rows = rows::rows(view);
    let entry = rows::key(rows.get(&(Kind::Kv, Text::from(RECIPIENT_KEY)))?)?;
    let recipients = vec![String::from_utf8_lossy(entry.value()).into_owned()];
    Some(model::backup::Settings { recipients, ..Default::default() })
}

impl Truth {
    fn step_of(&self, timeline: Uuid, mark: RecordId) -> Result<StepId, String> {
        self.record((timeline, mark.index, mark.time_ms)).map_err(|violation| violation.what)
    }

    /// Returns a stored record that the latest point lacks. A conflict lacks nothing, since no rebuild passes it.
    fn check_latest(&mut self, stores: &[&Timelines]) -> Result<(), String> {
        let Ok(Latest::Timeline(head)) = heads(stores) else { return Ok(()) };
        let latest = self.step_of(head.timeline, head.last)?;
        let first_entry = self.branch(latest).last();
        let timelines = stores.iter().flat_map(|store| &store.all);
        for timeline in timelines.filter(|timeline| timeline.id != copy::TIMELINE) {
            let of_bases = timeline.all_bases().map(|base| base.record);
            let of_changes = timeline.objects.iter().filter_map(|object| object.name.end());
            for mark in of_bases.chain(of_changes) {
                let stored = self.step_of(timeline.id, mark)?;
                // Who has rebuilt a lost cluster has chosen the point at which it ends.
                let is_of_lost_cluster = || self.branch(stored).last() != first_entry;
                if !self.leads_to(stored, latest) && !is_of_lost_cluster() {
                    return Err(format!("{head:?} lacks {mark:?} of {}", timeline.id));
                }
            }
        }
        Ok(())
    }
}

/// Checks that `latest` lacks no stored write, in each store and in all together. No operator has chosen a timeline yet.
pub(super) async fn check_latest(run: &Run, stores: &[Arc<SimStore>]) -> Result<(), Violation> {
    // An upload of a lost server may arrive late. The next audit or snapshot records that fork.
    within(45, "the latest point lacks no write that a store has", async || {
        let listings = Listings::read(stores).await.map_err(|violation| violation.what)?;
        let contents = listings.contents();
        let selections = contents.chunks(1).chain([&contents[..]]);
        run.truth(|truth| selections.into_iter().try_for_each(|some| truth.check_latest(some)))
    })
    .await
}

/// Runs the rebuild, and compares the state at its point with the real one.
async fn rebuild(
    run: &Run,
    stores: &[Arc<SimStore>],
    wish: &Wish,
    identities: Option<&Identities>,
) -> Result<Succession, Violation> {
    let listings = Listings::read(stores).await?;
    let contents = listings.contents();
    let reader = Reader { stores: &listings.stores, contents: &contents, identities };
    let plan = Plan::new(&contents, wish).map_err(|failure| no_rebuild(failure.error))?;
    let built = Box::pin(reader.build(&plan, &mut drop)).await;
    let (_, built) = built.map_err(|failure| no_rebuild(failure.error))?;
    run.truth(|truth| truth.check_built(&built, built.point.index))?;
    let now_ms = u64::try_from(stores[0].now().as_millis()).unwrap_or(0);
    let token_rule = TokenRule::default();
    let terms =
        Terms { wish, keys: &listings.keys, token_rule, now_ms, recorded_backup: &recorded_backup };
    let succession = Box::pin(reader.succeed(built, terms, &mut drop)).await;
    succession.map_err(|failure| no_rebuild(failure.error))
}

/// Checks that a rebuild from all stores gives the cluster's timeline, up to this index at least.
pub(super) async fn check_rebuild(
    run: &Run,
    stores: &[Arc<SimStore>],
    (timeline, index): (Uuid, Index),
    identities: Option<&Identities>,
) -> Result<Succession, Violation> {
    let succession = rebuild(run, stores, &LATEST, identities).await?;
    let built = &succession.built;
    if built.timeline != timeline || built.point.index < index {
        let (found, point) = (built.timeline, built.point.index);
        return Err(no_rebuild(format!("it gives {point} of {found}, not {index} of {timeline}")));
    }
    run.count("rebuilds from all stores");
    Ok(succession)
}

/// A transport that lets no write pass.
///
/// A snapshot agent writes the size of its snapshot to the cluster, and age gives each encryption a random length. So that
/// write would make the run differ from its replay.
#[derive(Debug)]
struct ReadOnly<T>(T);

impl<T: Transport> Transport for ReadOnly<T> {
    fn send(&self, request: Request) -> BoxFuture<'_, io::Result<Response>> {
        if request.method() == http::Method::GET {
            return self.0.send(request);
        }
        let body = futures::stream::iter([Ok(Bytes::from_static(b"Permission denied"))]);
        let response = http::Response::builder().status(403).body(Pieces::new(body));
        Box::pin(std::future::ready(response.map_err(io::Error::other)))
    }
}

/// An operator who replaces the backup's key, after the snapshot agents have stopped.
pub(super) struct KeyReplacement<'a> {
    pub(super) run: &'a Run,
    pub(super) operator: &'a mut Caller,
    pub(super) host: &'a Arc<Host>,
    pub(super) stores: &'a [Arc<SimStore>],
}

impl KeyReplacement<'_> {
    /// Makes this the only key, and saves a snapshot to some stores. Returns the point of that change.
    async fn encrypt_to(
        &mut self,
        identity: &Identities,
        stores: &[Arc<SimStore>],
    ) -> Result<(Uuid, Index), Violation> {
        let property = "a healthy cluster replaces the key of its backup";
        let failed = |error: String| Violation::new(property, error);
        let recipients = identity.recipients();
        let command = kv(KvVerb::Set, RECIPIENT_KEY, &recipients[0].to_string());
        let write = async || self.operator.write(command.clone()).await.ok_or_else(String::new);
        within(30, property, write).await?;

        let config = Config { token: MASTER_TOKEN.to_owned(), ..Config::default() };
        let client = Client::with_transport(ReadOnly(self.host.transport()), config);
        let client = client.map_err(|error| failed(error.to_string()))?;
        let destination = |store: &Arc<SimStore>| {
            let keeps_all = Retention { newest: 0, ..Retention::default() };
            let store = Arc::new(store.open_directly());
            Destination::new(store, keeps_all, Defaulted::default(), "STORE".to_owned())
        };
        let destinations = stores.iter().map(destination).collect();
        let settings =
            Settings { interval: Duration::ZERO, recipients, destinations, ..Settings::default() };
        let now = u64::try_from(stores[0].now().as_nanos()).unwrap_or(u64::MAX);
        let environment = Environment {
            clock: Clock::new(move || now),
            seed: now,
            verify_mode: VerifyMode::Inline,
        };
        let saved = uploader::once(client, settings, environment, std::future::pending());
        let saved = Box::pin(saved).await.map_err(|error| failed(error.to_string()))?;
        let timeline = self.run.truth(|truth| truth.steps[truth.newest()].timeline_id());
        Ok((timeline.unwrap_or_default(), saved.received.meta.index))
    }

    /// Checks that no rebuild inherits the old key, although only the last store has heard of the new one.
    pub(super) async fn check(mut self) -> Result<(), Violation> {
        let (run, stores) = (self.run, self.stores);
        let (old, new) = (identity(OLD_IDENTITY), identity(NEW_IDENTITY));
        let (timeline, before) = self.encrypt_to(&old, stores).await?;
        let (_, after) = self.encrypt_to(&new, &stores[stores.len() - 1..]).await?;
        let retired = old.recipients()[0].to_string();
        let both = identity(OLD_IDENTITY).and(new);
        let earlier = Wish { at: At::Index(before), timeline: Some(timeline.to_string()) };
        let successions = [
            ("the latest point", check_rebuild(run, stores, (timeline, after), Some(&both)).await?),
            ("an earlier point", rebuild(run, stores, &earlier, Some(&both)).await?),
            // Without the new key, only the notes tell that the old one is retired.
            ("the old key alone", rebuild(run, stores, &earlier, Some(&old)).await?),
        ];
        for (case, Succession { inheritance, later, .. }) in successions {
            let inherited = inheritance.newest.as_ref().unwrap_or(&inheritance.at_point);
            // The new machine's configuration may name the old key too.
            let is_overlooked = later.is_none() && !inheritance.retired.contains(&retired);
            if is_overlooked || inherited.recipients.contains(&retired) {
                let property = "a rebuild inherits no recipient that a store knows to be retired";
                return Err(Violation::new(property, format!("with {case}: {inheritance:?}")));
            }
        }
        run.count("rebuilds after a key was retired");
        Ok(())
    }
}
