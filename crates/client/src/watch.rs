//! Watches: repeated blocking queries that report changes. `consul watch` and the watches of an agent's configuration use them.
//!
//! A [`Plan`] describes what to watch, with the parameters of the original's watches; a [`Watch`] runs it and returns each change.
//!  A new type of watch is a variant of `Kind`, a branch in [`Plan::parse`], and one in the implementation of [`Source`] for [`Client`].

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use gocompat::GoDuration;
use serde::Serialize;
use serde_json::ser::{Formatter, PrettyFormatter};
use serde_json::{Map, Value};
use tokio::time::{Instant, sleep_until};

use crate::{
    Answer, CatalogNode, CatalogServices, Client, Consistency, Error, HealthCheck, KvPair,
    QueryOptions, ServiceEntry, UserEvent, Wait,
};

/// The wait time of a blocking query.
const WAIT_TIME: Duration = Duration::from_secs(5 * 60);

/// The pause after the first failure. Further ones multiply it by the square of the number of consecutive failures.
const RETRY_BASE: Duration = Duration::from_secs(5);

/// The maximum pause after a failure.
const RETRY_MAX: Duration = Duration::from_secs(180);

/// The pause after a response without an index, which can't be followed by a blocking query.
const NO_INDEX_PAUSE: Duration = Duration::from_secs(1);

/// The minimum time between the starts of two queries, so that an agent that responds at once isn't flooded.
const QUERY_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// What a watch observes.
#[derive(Clone, PartialEq, Eq)]
pub struct Plan {
    kind: Kind,
    datacenter: String,
    token: String,
    stale: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Kind {
    Key(String),
    KeyPrefix(String),
    Services,
    Nodes,
    Service {
        service: String,
        tag: String,
        passing_only: bool,
    },
    /// The checks of one service.
    ServiceChecks(String),
    /// The checks in one state.
    StateChecks(String),
    /// Events with this name; all if it is empty.
    Event(String),
}

/// Why the parameters of a watch are invalid, with the original's texts.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// `type` is missing.
    #[error("Watch type must be specified")]
    TypeMissing,
    /// The `type` is unknown.
    #[error("Unsupported watch type: {0}")]
    Unsupported(String),
    /// A parameter is not a string.
    #[error("Expecting {0} to be a string")]
    NotText(&'static str),
    /// A parameter is not a boolean.
    #[error("Expecting {0} to be a boolean")]
    NotBool(&'static str),
    /// A parameter that this type requires is missing.
    #[error("Must specify a single {0} to watch")]
    Missing(&'static str),
    /// A watch of checks has both a service and a state.
    #[error("Cannot specify service and state")]
    ServiceAndState,
    /// Parameters that this type doesn't support, in alphabetical order.
    #[error("Invalid parameters: [{}]", .0.join(" "))]
    Invalid(Vec<String>),
}

impl Plan {
    /// Parses the parameters of a watch.
    ///
    /// # Errors
    /// The first problem.
    pub fn parse(parameters: Map<String, Value>) -> Result<Self, PlanError> {
        let mut parameters = Parameters(parameters);
        let datacenter = parameters.take_string("datacenter")?;
        let token = parameters.take_string("token")?;
        let kind = parameters.take_string("type")?;
        if kind.is_empty() {
            return Err(PlanError::TypeMissing);
        }
        let needed = |name, text: String| {
            if text.is_empty() { Err(PlanError::Missing(name)) } else { Ok(text) }
        };
        let mut stale = false;
        if kind != "event" && TYPE_NAMES.contains(&kind.as_str()) {
            stale = parameters.take_bool("stale")?;
        }
        let kind = match kind.as_str() {
            "key" => Kind::Key(needed("key", parameters.take_string("key")?)?),
            "keyprefix" => Kind::KeyPrefix(needed("prefix", parameters.take_string("prefix")?)?),
            "services" => Kind::Services,
            "nodes" => Kind::Nodes,
            "service" => {
                let (service, tag) =
                    (parameters.take_string("service")?, parameters.take_string("tag")?);
                Kind::Service {
                    service: needed("service", service)?,
                    tag,
                    passing_only: parameters.take_bool("passingonly")?,
                }
            }
            "checks" => {
                match (parameters.take_string("service")?, parameters.take_string("state")?) {
                    (service, state) if !service.is_empty() && !state.is_empty() => {
                        return Err(PlanError::ServiceAndState);
                    }
                    (service, _) if !service.is_empty() => Kind::ServiceChecks(service),
                    (_, state) if state.is_empty() => Kind::StateChecks("any".to_owned()),
                    (_, state) => Kind::StateChecks(state),
                }
            }
            "event" => Kind::Event(parameters.take_string("name")?),
            _ => return Err(PlanError::Unsupported(kind)),
        };
        if !parameters.0.is_empty() {
            return Err(PlanError::Invalid(
                parameters.0.into_iter().map(|(name, _)| name).collect(),
            ));
        }
        Ok(Self { kind, datacenter, token, stale })
    }

    /// Returns the name of its type.
    pub fn name(&self) -> &'static str {
        match self.kind {
            Kind::Key(_) => "key",
            Kind::KeyPrefix(_) => "keyprefix",
            Kind::Services => "services",
            Kind::Nodes => "nodes",
            Kind::Service { .. } => "service",
            Kind::ServiceChecks(_) | Kind::StateChecks(_) => "checks",
            Kind::Event(_) => "event",
        }
    }

    fn options(&self, index: u64) -> QueryOptions {
        QueryOptions {
            datacenter: self.datacenter.clone(),
            token: self.token.clone(),
            consistency: if self.stale { Consistency::Stale } else { Consistency::Leader },
            wait: (index > 0).then_some(Wait { index, time: WAIT_TIME }),
        }
    }
}

/// The names of all types.
const TYPE_NAMES: [&str; 7] =
    ["key", "keyprefix", "services", "nodes", "service", "checks", "event"];

impl fmt::Debug for Plan {
    /// Without the token.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Plan")
            .field("kind", &self.kind)
            .field("datacenter", &self.datacenter)
            .field("stale", &self.stale)
            .finish_non_exhaustive()
    }
}

/// The parameters that have not been parsed yet.
struct Parameters(Map<String, Value>);

impl Parameters {
    fn take_string(&mut self, name: &'static str) -> Result<String, PlanError> {
        match self.0.remove(name) {
            None => Ok(String::new()),
            Some(Value::String(text)) => Ok(text),
            Some(_) => Err(PlanError::NotText(name)),
        }
    }

    fn take_bool(&mut self, name: &'static str) -> Result<bool, PlanError> {
        match self.0.remove(name) {
            None => Ok(false),
            Some(Value::Bool(on)) => Ok(on),
            Some(_) => Err(PlanError::NotBool(name)),
        }
    }
}

/// The value that a watch returns.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum Watched {
    /// A key; `None` if it doesn't exist.
    Key(Option<KvPair>),
    /// Keys with a prefix; `None` if there are none.
    Keys(Option<Vec<KvPair>>),
    /// Services by name.
    Services(CatalogServices),
    /// The nodes.
    Nodes(Vec<CatalogNode>),
    /// Instances of a service.
    Instances(Vec<ServiceEntry>),
    /// Health checks.
    Checks(Vec<HealthCheck>),
    /// New events.
    Events(Vec<UserEvent>),
}

impl Watched {
    /// Returns compact JSON as the original's client writes it, without a final line break.
    ///
    /// # Errors
    /// Values from an agent can always be serialized.
    pub fn json(&self) -> Result<String, Error> {
        self.serialize_with(serde_json::ser::CompactFormatter)
    }

    /// Returns the same JSON, indented by four spaces.
    ///
    /// # Errors
    /// Values from an agent can always be serialized.
    pub fn json_indented(&self) -> Result<String, Error> {
        self.serialize_with(PrettyFormatter::with_indent(b"    "))
    }

    fn serialize_with(&self, formatter: impl Formatter) -> Result<String, Error> {
        let mut bytes = Vec::new();
        let mut serializer = serde_json::Serializer::with_formatter(&mut bytes, formatter);
        let error = |reason: &dyn fmt::Display| Error::Decode(reason.to_string());
        self.serialize(&mut serializer).map_err(|reason| error(&reason))?;
        let text = String::from_utf8(bytes).map_err(|reason| error(&reason))?;
        Ok(escaped(&text))
    }
}

/// Escapes the characters that Go's JSON encoder escapes for HTML. They only occur inside strings.
fn escaped(json: &str) -> String {
    let mut text = String::with_capacity(json.len());
    let mut rest = json;
    while let Some(at) = rest.find(['<', '>', '&', '\u{2028}', '\u{2029}']) {
        let (before, from) = rest.split_at(at);
        text.push_str(before);
        let mut letters = from.chars();
        text.push_str(match letters.next() {
            Some('<') => r"\u003c",
            Some('>') => r"\u003e",
            Some('&') => r"\u0026",
            Some('\u{2028}') => r"\u2028",
            _ => r"\u2029",
        });
        rest = letters.as_str();
    }
    text.push_str(rest);
    text
}

/// Runs the queries of watches: an agent, or a fake in tests.
pub trait Source {
    /// Runs the query of a plan. With an index other than 0 it is a blocking query, which returns after a change beyond that
    ///  index or after some minutes.
    fn ask(
        &self,
        plan: &Plan,
        index: u64,
    ) -> impl Future<Output = Result<Answer<Watched>, Error>> + Send;
}

impl Source for Client {
    async fn ask(&self, plan: &Plan, index: u64) -> Result<Answer<Watched>, Error> {
        let options = plan.options(index);
        match &plan.kind {
            Kind::Key(key) => Ok(self.kv_get(key, &options).await?.map(Watched::Key)),
            Kind::KeyPrefix(prefix) => {
                let pairs = self.kv_list(prefix, &options).await?;
                // The original's client returns no list instead of an empty one.
                Ok(pairs.map(|pairs| Watched::Keys(Some(pairs).filter(|pairs| !pairs.is_empty()))))
            }
            Kind::Services => {
                let services = self.catalog_services(&options).await?;
                Ok(services.map(Watched::Services))
            }
            Kind::Nodes => Ok(self.catalog_nodes(&options).await?.map(Watched::Nodes)),
            Kind::Service { service, tag, passing_only } => {
                let entries = self.health_service(service, tag, *passing_only, &options);
                Ok(entries.await?.map(Watched::Instances))
            }
            Kind::ServiceChecks(service) => {
                let checks = self.health_checks(service, &options).await?;
                Ok(checks.map(Watched::Checks))
            }
            Kind::StateChecks(state) => {
                let checks = self.health_state(state, &options).await?;
                Ok(checks.map(Watched::Checks))
            }
            Kind::Event(name) => Ok(self.event_list(name, &options).await?.map(Watched::Events)),
        }
    }
}

/// A new value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The index of the value.
    pub index: u64,
    /// The value.
    pub value: Arc<Watched>,
}

/// A failed query, which is retried after a pause.
#[derive(Debug, thiserror::Error)]
#[error("Watch (type: {kind}) errored: {why}, retry in {}", GoDuration::from(*.retry_in))]
pub struct Failure {
    /// The type of the watch.
    pub kind: &'static str,
    /// The reason.
    pub why: Error,
    /// The pause before the next query.
    pub retry_in: Duration,
}

/// A running watch.
#[derive(Debug)]
pub struct Watch<S> {
    source: S,
    plan: Plan,
    progress: Progress,
    /// The earliest time of the next query; `None` for at once.
    not_before: Option<Instant>,
}

impl<S: Source> Watch<S> {
    /// Creates a watch. Sends nothing yet.
    pub fn new(source: S, plan: Plan) -> Self {
        Self { source, plan, progress: Progress::default(), not_before: None }
    }

    /// Waits for a new value: first for the current one, then for each that differs from the last.
    ///
    /// Changes between two calls are returned as one. The future can be dropped without losing a change.
    ///
    /// # Errors
    /// If a query fails. The next call retries after the pause in [`Failure::retry_in`].
    pub async fn next(&mut self) -> Result<Change, Failure> {
        loop {
            if let Some(instant) = self.not_before {
                sleep_until(instant).await;
                self.not_before = None;
            }
            let asked = Instant::now();
            let answer = self.source.ask(&self.plan, self.progress.index).await;
            let later = |span| Some(Instant::now() + span);
            match answer {
                Ok(answer) => {
                    self.not_before = if answer.meta.index == 0 {
                        later(NO_INDEX_PAUSE)
                    } else {
                        Some(asked + QUERY_INTERVAL_MIN)
                    };
                    if let Some(change) = self.progress.on_response(answer) {
                        return Ok(change);
                    }
                }
                Err(why) => {
                    let retry_in = self.progress.on_failure();
                    self.not_before = later(retry_in);
                    return Err(Failure { kind: self.plan.name(), why, retry_in });
                }
            }
        }
    }
}

/// The state of a watch between queries.
#[derive(Debug, Default)]
struct Progress {
    /// The index of the next blocking query; 0 to return at once.
    index: u64,
    last: Option<Arc<Watched>>,
    failures: u32,
}

impl Progress {
    /// Processes a response, and returns its value if it is new.
    fn on_response(&mut self, answer: Answer<Watched>) -> Option<Change> {
        self.failures = 0;
        // With index 0, of a table that was never written, the next query would return at once.
        let index = answer.meta.index.max(1);
        let before = std::mem::replace(&mut self.index, index);
        if index == before && self.last.is_some() {
            return None;
        }
        let mut value = answer.value;
        if let Watched::Events(events) = &mut value {
            // Events up to the last response are known. If the agent no longer has that event, all are returned again.
            let seen = events.iter().rposition(|event| event.index() == Some(before));
            events.drain(..seen.map_or(0, |seen| seen + 1));
        } else if index < before {
            // The index went back, for example after a restore: query the current state at once.
            self.index = 0;
        }
        if self.last.as_deref() == Some(&value) {
            return None;
        }
        let value = Arc::new(value);
        self.last = Some(Arc::clone(&value));
        Some(Change { index, value })
    }

    /// Records a failure, and returns the pause after it.
    fn on_failure(&mut self) -> Duration {
        self.failures = self.failures.saturating_add(1);
        let square = self.failures.saturating_mul(self.failures);
        RETRY_BASE.saturating_mul(square).min(RETRY_MAX)
    }
}

#[cfg(test)]
mod tests;
