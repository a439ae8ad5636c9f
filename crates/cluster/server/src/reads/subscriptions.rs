//! Serves subscriptions: tells an agent how a list has changed since the version that it has.
//!
//! A subscription is a series of [`ListChanges`] reads, so it is routed, authorized and bounded like any read, and nothing waits
//! here for a slow subscriber. All subscribers with the same view of a list share its `feed`, which `feeds` finds and bounds.
//! `rights` wakes those whose token has changed.

mod feed;
mod feeds;
mod rights;

use std::sync::Arc;
use std::time::Duration;

use model::subscription::{ListChanges, ListOutcome};
use model::{Error, ReadRequest, ReadResponse};
use rpc::{Meta, ReadOptions, WithMeta};
use state::WatchSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use self::feed::Reading;
use self::feeds::Feeds;
use self::rights::Rights;
use super::selection::{RecentMatches, Selection};
use crate::access::{self, Resolver};
use crate::leadership::LeaderTracker;
use crate::local::LocalServer;
use crate::metrics;

/// The time in which changes of ACLs are collected before the tokens of subscribers are resolved again.
const ACL_PAUSE: Duration = Duration::from_millis(50);

/// The longest time between two resolutions of a subscriber's token, which may expire or belong to another datacenter.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// The lists that agents subscribe to, and the tokens with which they wait.
pub(crate) struct Subscriptions {
    local: Arc<LocalServer>,
    leadership: Arc<LeaderTracker>,
    resolver: Arc<Resolver>,
    recent_matches: Arc<RecentMatches>,
    feeds: Feeds,
    rights: Rights,
}

impl Subscriptions {
    pub(crate) fn new(
        local: Arc<LocalServer>,
        leadership: Arc<LeaderTracker>,
        resolver: Arc<Resolver>,
        recent_matches: Arc<RecentMatches>,
    ) -> Self {
        let feeds = Feeds::new(local.config.capacity.shares().bytes(model::Buffer::Feeds));
        Self { local, leadership, resolver, recent_matches, feeds, rights: Rights::default() }
    }
}

/// Answers from the local state. A blocking query waits until the list differs from what the subscriber has.
pub(crate) async fn read(
    subscriptions: &Subscriptions,
    request: &ListChanges,
    options: &ReadOptions,
    deadline: Option<Instant>,
) -> Result<WithMeta<ReadResponse>, Error> {
    let (plain, state) = (ReadRequest::from(request.query.clone()), &subscriptions.local.state);
    let check = plain.token_check();
    let criteria = options.subscribed_criteria(&request.query);
    let selection = Selection::of(&plain, criteria, &subscriptions.recent_matches);
    let respond = |outcome, meta| WithMeta { response: ReadResponse::ListChanges(outcome), meta };
    loop {
        metrics::QUERIES.increment(1);
        subscriptions.leadership.ensure_consistency(options.consistency).await?;
        let age = subscriptions.leadership.last_contact();
        let view = state.view();
        let (permissions, expires_in) =
            subscriptions.resolver.authorize_until(&view, &options.token, check).await?;
        // Unenforced rules report what each single read would be denied.
        if permissions.as_partly_enforced().is_some() {
            return Ok(respond(
                ListOutcome::Declined,
                subscriptions.leadership.meta(age, view.index()),
            ));
        }
        plain.authorize(&permissions)?;
        access::listing::authorize_read(&subscriptions.local, &view, &plain, &permissions)?;
        let acl_index = view.acl_index(&mut WatchSet::disabled());
        drop(view);
        let feeds = &subscriptions.feeds;
        let found = match feeds
            .read(&subscriptions.local, request, selection.as_ref(), &permissions, acl_index)
            .await
        {
            Reading::Found(found) => found,
            Reading::AclsChanged => continue,
            Reading::Declined => {
                return Ok(respond(
                    ListOutcome::Declined,
                    subscriptions.leadership.meta(age, state.view().index()),
                ));
            }
        };
        // Without a leader no change would come, and another server may have one.
        let may_wait =
            request.known == Some(found.update.version) && subscriptions.leadership.knows_leader();
        let Some(deadline) = deadline.filter(|at| may_wait && Instant::now() < *at) else {
            metrics::count_query(&plain, found.is_empty);
            let meta = Meta {
                is_filtered: found.is_filtered,
                ..subscriptions.leadership.meta(age, found.index)
            };
            let update = model::subscription::ListUpdate { expires_in, ..found.update };
            return Ok(respond(ListOutcome::Update(update), meta));
        };
        let rights = subscriptions.rights.hold(&options.token, check, permissions);
        // It fires at once if there is a newer view, so no change of the list or of ACLs lies before both.
        let mut changes = state.subscribe(&found.view, &found.watch);
        let _listening = found.listener;
        drop(found.view);
        let _waiting = metrics::WaitingQuery::begin();
        tokio::select! {
            biased;
            () = changes.changed() => {}
            () = rights.changed() => {}
            () = sleep_until(deadline) => {}
        }
    }
}

/// Wakes the subscribers whose rights have changed, or all if the leader is lost, and removes unused lists. Never returns.
pub(crate) async fn run(subscriptions: &Subscriptions) {
    let Subscriptions { local, leadership, resolver, feeds, rights, .. } = subscriptions;
    let state = &local.state;
    loop {
        feeds.until_used().await;
        let mut acls = {
            let (view, mut watch) = (state.view(), WatchSet::enabled());
            view.acl_index(&mut watch);
            state.subscribe(&view, &watch)
        };
        rights.sweep(resolver, state, !leadership.knows_leader()).await;
        feeds.sweep();
        if timeout(SWEEP_INTERVAL, acls.changed()).await.is_ok() {
            sleep(ACL_PAUSE).await;
        }
    }
}
