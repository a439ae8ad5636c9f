//! Watches that hand over whole responses as JSON, with the fields that this crate has no types for.

use serde::ser::{Serialize, SerializeMap, Serializer};
use serde_json::ser::{CompactFormatter, Formatter, PrettyFormatter};
use serde_json::{Map, Value};

use super::plan::Kind;
use super::progress::WatchState;
use super::{Failure, Plan};
use crate::{Answer, Client, Error, UserEvent};

/// The fields of an object in the client of Consul 0.7.1, in its order, each with the fields of its own value.
#[derive(Debug, Clone, Copy)]
struct Shape(&'static [(&'static str, Option<Self>)]);

macro_rules! shape {
    ($($name:ident)*) => { Shape(&[$((stringify!($name), None)),*]) };
}

const KEY: Shape = shape!(Key CreateIndex ModifyIndex LockIndex Flags Value Session);
const NODE: Shape = shape!(Node Address TaggedAddresses);
const SERVICE: Shape = shape!(ID Service Tags Port Address EnableTagOverride);
const CHECK: Shape = shape!(Node CheckID Name Status Notes Output ServiceID ServiceName);
const INSTANCE: Shape =
    Shape(&[("Node", Some(NODE)), ("Service", Some(SERVICE)), ("Checks", Some(CHECK))]);
const EVENT: Shape = shape!(ID Name Payload NodeFilter ServiceFilter TagFilter Version LTime);

/// Which fields follow those of a [`Shape`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LaterFields {
    All,
    /// All but the indexes, which also change when a row is written as it was.
    Compared,
}

/// A running watch that returns whole responses. Otherwise it is like [`Watch`](super::Watch).
#[derive(Debug)]
pub struct JsonWatch {
    client: Client,
    plan: Plan,
    /// The last value is kept as text, which takes a fraction of the memory of its tree.
    progress: WatchState<String>,
}

/// A new value of a [`JsonWatch`].
#[derive(Debug, Clone)]
pub struct JsonChange {
    index: u64,
    value: Value,
    shape: Option<Shape>,
}

impl JsonWatch {
    /// Creates a watch. Sends nothing yet.
    pub fn new(client: Client, plan: Plan) -> Self {
        Self { client, plan, progress: WatchState::new() }
    }

    /// Continues after the last event that `predecessor` has returned, if both watch the same events.
    ///
    /// Other watches are about a state, and begin with its current value.
    pub fn continue_after(&mut self, predecessor: &mut Self) {
        if matches!(self.plan.kind, Kind::Event(_)) && self.plan.has_subject_of(&predecessor.plan) {
            self.progress.take_position(&mut predecessor.progress);
        }
    }

    /// Waits for a new value: first for the current one, then for each that differs from the last.
    ///
    /// A node, service or check whose indexes alone have changed doesn't differ. The future can be dropped without losing
    /// a change.
    ///
    /// # Errors
    /// If a query fails. The next call retries after the pause in [`Failure::retry_in`].
    pub async fn next(&mut self) -> Result<JsonChange, Failure> {
        loop {
            let asked = self.progress.ready().await;
            let query = self.client.query(&self.plan, self.progress.index, &self.progress.hash);
            let result = query.await;
            let (Answer { value, meta }, hash) =
                result.map_err(|why| self.progress.on_failure(&self.plan, why))?;
            self.progress.hash = hash;
            let change = self.change(value);
            let value = change.write(LaterFields::Compared, CompactFormatter);
            let answer = Answer { value, meta };
            if let Some(index) = self.progress.on_response(&self.plan, asked, answer) {
                return Ok(JsonChange { index, ..change });
            }
        }
    }

    /// Converts a response to what Go's client makes of it.
    fn change(&self, response: Option<Value>) -> JsonChange {
        let list = |response| match response {
            Some(Value::Array(rows)) => rows,
            _ => Vec::new(),
        };
        let with_session = |mut pair: Value| {
            if let Some(fields) = pair.as_object_mut() {
                fields.entry("Session").or_insert_with(|| "".into());
            }
            pair
        };
        let (value, shape) = match &self.plan.kind {
            Kind::Key(_) => (list(response).into_iter().next().map(with_session).into(), Some(KEY)),
            Kind::KeyPrefix(_) => {
                let pairs = Vec::from_iter(list(response).into_iter().map(with_session));
                (Some(pairs).filter(|pairs| !pairs.is_empty()).into(), Some(KEY))
            }
            Kind::Services | Kind::AgentService(_) => {
                (response.unwrap_or_else(|| Map::new().into()), None)
            }
            Kind::Nodes => (list(response).into(), Some(NODE)),
            Kind::Service { .. } => (list(response).into(), Some(INSTANCE)),
            Kind::ServiceChecks(_) | Kind::StateChecks(_) => (list(response).into(), Some(CHECK)),
            Kind::Event(_) => {
                let mut events = list(response);
                self.progress.drop_known(&mut events, |event| {
                    let id = event.get("ID")?.as_str()?.to_owned();
                    UserEvent { id, ..UserEvent::default() }.index()
                });
                (events.into(), Some(EVENT))
            }
        };
        JsonChange { index: 0, value, shape }
    }
}

impl JsonChange {
    /// Returns the index of the value; 0 for a service of the agent.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// Returns compact JSON without a final line break. The fields of Consul 0.7.1 come first, in their order.
    pub fn json(&self) -> String {
        self.write(LaterFields::All, CompactFormatter)
    }

    /// Decodes the value, for example that of a watch of a service as a list of [`InstanceDetails`](crate::InstanceDetails).
    ///
    /// # Errors
    /// If the value doesn't fit the type.
    pub fn decode<T: serde::de::DeserializeOwned>(&self) -> Result<T, Error> {
        T::deserialize(&self.value).map_err(|reason| Error::Decode(reason.to_string()))
    }

    /// Returns the same JSON, indented by four spaces.
    pub fn json_indented(&self) -> String {
        self.write(LaterFields::All, PrettyFormatter::with_indent(b"    "))
    }

    fn write(&self, fields: LaterFields, formatter: impl Formatter) -> String {
        let shaped = Shaped { value: &self.value, shape: self.shape, fields };
        to_go_json(&shaped, formatter).expect("decoded JSON can be encoded")
    }
}

/// An object, or a list of objects, whose fields are written in the order of a shape.
struct Shaped<'a> {
    value: &'a Value,
    shape: Option<Shape>,
    fields: LaterFields,
}

impl Serialize for Shaped<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (object, Shape(known)) = match (self.value, self.shape) {
            (Value::Object(object), Some(shape)) => (object, shape),
            (Value::Array(rows), Some(_)) => {
                return serializer.collect_seq(rows.iter().map(|value| Shaped { value, ..*self }));
            }
            (value, _) => return value.serialize(serializer),
        };
        let mut map = serializer.serialize_map(None)?;
        for &(name, shape) in known {
            if let Some(value) = object.get(name) {
                map.serialize_entry(name, &Shaped { value, shape, fields: self.fields })?;
            }
        }
        for (name, value) in object {
            let is_written = match self.fields {
                LaterFields::All => true,
                LaterFields::Compared => !matches!(name.as_str(), "CreateIndex" | "ModifyIndex"),
            };
            if is_written && known.iter().all(|(known, _)| known != name) {
                map.serialize_entry(name, value)?;
            }
        }
        map.end()
    }
}

/// Encodes a value as Go does.
pub(super) fn to_go_json(
    value: &impl Serialize,
    formatter: impl Formatter,
) -> Result<String, Error> {
    let mut bytes = Vec::new();
    let mut serializer = serde_json::Serializer::with_formatter(&mut bytes, formatter);
    value.serialize(&mut serializer).map_err(|reason| Error::Decode(reason.to_string()))?;
    Ok(escaped(&String::from_utf8_lossy(&bytes)))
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
