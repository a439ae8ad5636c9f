//! The readers, which compare each answer with those that a server would have given.

use std::time::Duration;

use model::subscription::ListQuery;
use model::{
    CatalogNodes, CatalogService, CatalogServices, HealthChecks, HealthNode, HealthService,
    HealthState, Index, KvKeys, KvList,
};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use rpc::{CacheControl, Cluster, Consistency, Listed, ReadOptions};
use state::{Read, View};
use tokio::time::{Instant, sleep};

use super::oracle::{self, Answer, DENIALS, Oracle, Phase, States, TOKENS};
use crate::check::Violation;
use crate::world::answer;

/// The longest time that a change takes to reach a watcher or a cache while nothing is broken.
const DELAY_MAX: Duration = Duration::from_millis(1_500);

/// The longest wait of a blocking read.
const WAIT_MAX_MS: u64 = 6_000;

/// Returns the few queries of a run, so that its readers share them.
pub(super) fn draw_queries(rng: &mut ChaCha8Rng) -> Vec<ListQuery> {
    let all: [ListQuery; 11] = [
        HealthService { service: "web".into(), tag: None, passing_only: false }.into(),
        HealthService { service: "web".into(), tag: Some("blue".into()), passing_only: true }
            .into(),
        CatalogService { service: "web".into(), tag: None }.into(),
        HealthChecks { service: "web".into() }.into(),
        HealthNode { node: "n2".into() }.into(),
        HealthState { state: "critical".into() }.into(),
        CatalogNodes.into(),
        CatalogServices.into(),
        KvList { prefix: "app/".into() }.into(),
        KvList { prefix: "".into() }.into(),
        KvKeys { prefix: "app/".into(), separator: "/".into() }.into(),
    ];
    (0..rng.random_range(1..=3)).map(|_| all[rng.random_range(0..all.len())].clone()).collect()
}

pub(super) struct Reader {
    oracle: Oracle,
    /// Its client agent; without one it asks any server.
    agent: Option<Cluster>,
    query: ListQuery,
    token: &'static str,
    /// The index of its last answer.
    index: Index,
    rng: ChaCha8Rng,
}

/// A read, and what was known when it began.
#[derive(Debug)]
struct Asked {
    options: ReadOptions,
    cache: Option<CacheControl>,
    began: Instant,
    acknowledged: u64,
    is_healthy: bool,
}

impl Reader {
    pub(super) fn new(
        oracle: &Oracle,
        agent: Option<Cluster>,
        queries: &[ListQuery],
        rng: &mut ChaCha8Rng,
    ) -> Self {
        let query = queries[rng.random_range(0..queries.len())].clone();
        let (token, rng) =
            (TOKENS[rng.random_range(0..TOKENS.len())], ChaCha8Rng::seed_from_u64(rng.random()));
        Self { oracle: oracle.clone(), agent, query, token, index: 0, rng }
    }

    pub(super) async fn run(mut self) {
        let modes = [
            Consistency::Default,
            Consistency::Default,
            Consistency::Consistent,
            Consistency::Stale,
        ];
        let consistency = modes[self.rng.random_range(0..modes.len())];
        while !self.oracle.world.is_stopping() {
            let is_recovering = self.oracle.with(|states| states.phase) == Phase::Recovering;
            sleep(Duration::from_millis(
                self.rng.random_range(1..if is_recovering { 5_000 } else { 300 }),
            ))
            .await;
            let asked = self.draw(consistency);
            let checked = match self.query.clone() {
                ListQuery::HealthService(it) => Box::pin(self.read(it, asked)).await,
                ListQuery::CatalogService(it) => Box::pin(self.read(it, asked)).await,
                ListQuery::HealthChecks(it) => Box::pin(self.read(it, asked)).await,
                ListQuery::HealthNode(it) => Box::pin(self.read(it, asked)).await,
                ListQuery::HealthState(it) => Box::pin(self.read(it, asked)).await,
                ListQuery::CatalogNodes(it) => Box::pin(self.read(it, asked)).await,
                ListQuery::NodeLookup(it) => Box::pin(self.read(it, asked)).await,
                ListQuery::CatalogServices(it) => Box::pin(self.read(it, asked)).await,
                ListQuery::KvList(it) => Box::pin(self.read(it, asked)).await,
                ListQuery::KvKeys(it) => Box::pin(self.read(it, asked)).await,
            };
            checked.unwrap_or_else(|violation| self.oracle.world.report_violation(violation));
        }
    }

    fn draw(&mut self, consistency: Consistency) -> Asked {
        let index = if self.rng.random_bool(0.6) { self.index } else { 0 };
        let wait = Duration::from_millis(self.rng.random_range(1..WAIT_MAX_MS));
        let options = ReadOptions {
            token: self.token.into(),
            consistency,
            index,
            wait,
            ..ReadOptions::default()
        };
        let is_cached = consistency == Consistency::Stale && self.rng.random_bool(0.6);
        let (acknowledged, phase) = self.oracle.with(|states| (states.acknowledged, states.phase));
        let (cache, is_healthy) = (is_cached.then(CacheControl::default), phase == Phase::Healthy);
        Asked { options, cache, began: Instant::now(), acknowledged, is_healthy }
    }

    async fn read<Q: Read + Clone + 'static>(
        &mut self,
        request: Q,
        asked: Asked,
    ) -> Result<(), Violation> {
        let world = &self.oracle.world;
        let (options, copy) = (asked.options.clone(), request.clone());
        let listed = match (&self.agent, world.any(self.rng.random())) {
            (Some(agent), _) => {
                agent.read_list(copy, options, asked.cache).await.map_err(|it| it.to_string())
            }
            (None, Some(server)) => {
                let limit = options.wait + Duration::from_secs(10);
                answer(
                    world
                        .call(&server, limit, server.cluster.read_list(copy, options, asked.cache))
                        .await,
                )
            }
            (None, None) => return Ok(()),
        };
        let case = match &listed {
            Err(_) => "errors",
            Ok(Listed::Own(_)) => "reads without a subscription",
            Ok(Listed::Subscribed(found)) if found.is_cached => "hits",
            Ok(Listed::Subscribed(_)) if asked.options.index > 0 => "watches",
            Ok(Listed::Subscribed(_)) => "confirmed reads",
        };
        self.oracle.count(case);
        let is_followed = matches!(&listed, Ok(Listed::Subscribed(_)));
        let result =
            async { listed?.into_own::<Q>().await.map_err(|it| it.to_string()) }.await.map(|it| {
                let rows = oracle::shown(&Q::into_response(it.response));
                Answer { rows, index: it.meta.index, is_filtered: it.meta.is_filtered }
            });
        let what =
            || format!("{:?} with {} ({case}), {asked:?}: {result:?}", self.query, self.token);
        world.record("read", || {
            format!("{case} with {}: {:?}", self.token, result.as_ref().map(|it| it.index))
        });
        let checked = self.oracle.with(|states| match &result {
            Ok(found) => self.check(states, (&request, &asked), found, is_followed),
            Err(_) => self.check_error(states, &asked),
        });
        let checked = checked.map_err(|property| Violation::new(property, what()));
        self.index = result.map_or(self.index, |found| found.index);
        checked
    }

    /// Returns the states from the one that had been current for `DELAY_MAX` at this time.
    fn views_since(states: &States, time: Instant) -> impl Iterator<Item = (&u64, &View)> {
        let settled = states.views.iter().rfind(|(_, (_, at))| *at + DELAY_MAX <= time);
        states.views.range(settled.map_or(0, |it| *it.0)..).map(|(index, (view, _))| (index, view))
    }

    fn check_error(&self, states: &States, asked: &Asked) -> Result<(), &'static str> {
        let lacks_token = Self::views_since(states, asked.began)
            .any(|(_, it)| oracle::permissions(it, self.token).is_none());
        if asked.is_healthy && !lacks_token { Err("a healthy cluster answers") } else { Ok(()) }
    }

    /// Returns whether these are the rows of a recent state that lacks the token, with the rights of a later state.
    ///
    /// A server that is just behind a restore answers so, if the restore brings back the token with other rows.
    fn has_rights_of_later_state<Q: Read + Clone>(
        &self,
        states: &States,
        request: &Q,
        rows: &str,
    ) -> bool {
        let rights = |view| oracle::permissions(view, self.token);
        let recent = Self::views_since(states, Instant::now());
        recent.filter(|(_, view)| rights(view).is_none()).any(|(index, view)| {
            let mut later = states.views.range(index..).filter_map(|(_, (it, _))| rights(it));
            later.any(|permissions| oracle::answer(view, request, &permissions).0.rows == rows)
        })
    }

    fn check<Q: Read + Clone>(
        &self,
        states: &States,
        (request, asked): (&Q, &Asked),
        found: &Answer,
        is_followed: bool,
    ) -> Result<(), &'static str> {
        let is_stale = asked.options.consistency == Consistency::Stale;
        let matches = |view: &View| match oracle::permissions(view, self.token) {
            Some(permissions) => oracle::answer(view, request, &permissions).0 == *found,
            // A server that is behind asks the leader about a token that it lacks.
            None => {
                is_stale
                    && DENIALS
                        .iter()
                        .any(|it| oracle::answer(view, request, &oracle::denying(it)).0 == *found)
            }
        };
        let newest = states.views.iter().rfind(|(_, (view, _))| matches(view));
        let (&newest, _) = newest.ok_or("an agent answers what a server would have")?;
        if !is_stale && asked.cache.is_none() && newest < asked.acknowledged {
            return Err("a default read has every acknowledged write");
        }
        if !asked.is_healthy || !is_followed {
            return Ok(());
        }
        // The header's index may lag, so rows and rights alone say whether an answer is current.
        let now = Instant::now();
        let recent = || {
            let views = Self::views_since(states, now);
            views.map(|(_, view)| {
                oracle::permissions(view, self.token).map(|it| oracle::answer(view, request, &it))
            })
        };
        let is_current = recent().flatten().any(|(answer, _)| answer.rows == found.rows)
            || is_stale && self.has_rights_of_later_state(states, request, &found.rows);
        if !is_current {
            return Err("a subscription follows each change of rows and rights");
        }
        let was_due = recent()
            .all(|it| it.is_some_and(|(_, recency)| recency.last_change > asked.options.index));
        if was_due && now > asked.began + DELAY_MAX {
            return Err("no watcher sleeps through a change");
        }
        Ok(())
    }
}
