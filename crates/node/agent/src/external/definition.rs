//! Converts a check's definition in the catalog to one that this agent may run.

use std::time::Duration;

use gocompat::GoDuration;
use model::{Check, DefinitionValue, Text};

use crate::checks::INTERVAL_MIN;
use crate::definition::{CheckKind, HttpRequest, KindFields, Slot};

/// The interval of a definition without one, as `defaultInterval` in `check.go` of consul-esm.
const INTERVAL_DEFAULT: Duration = Duration::from_secs(30);

/// The fields that select another kind than HTTP, TCP or gRPC. Those of scripts have types that are never copied.
const OTHER_KINDS: [&str; 5] = ["TTL", "UDP", "H2PING", "AliasNode", "AliasService"];

/// How an external check is run.
pub(super) struct Definition {
    /// `NODE/ID`, for the log.
    pub(super) name: Text,
    pub(super) kind: CheckKind,
    pub(super) interval: Duration,
    /// The check's own limit of its output, if that is below the agent's.
    pub(super) output_max: Option<usize>,
}

impl Definition {
    /// Returns `None` unless it is an HTTP, TCP or gRPC check.
    pub(super) fn of(check: &Check, output_max: usize) -> Option<Self> {
        let stored = |name: &str| check.definition().get(name.as_bytes());
        let mut fields = KindFields::default();
        for (field, slot) in fields.slots().filter(|it| !OTHER_KINDS.contains(&it.0.stored_name)) {
            if let Some(value) = stored(field.stored_name) {
                copy(value, slot);
            }
        }
        if fields.interval.0 <= 0 {
            fields.interval = GoDuration::from(INTERVAL_DEFAULT);
        }
        let mut kind = fields.kind()?;
        match &mut kind {
            CheckKind::Http { request, .. } => mark_as_foreign(request),
            CheckKind::Tcp { .. } | CheckKind::Grpc { .. } => {}
            CheckKind::Ttl(_)
            | CheckKind::Script { .. }
            | CheckKind::Docker { .. }
            | CheckKind::Udp { .. }
            | CheckKind::H2Ping { .. }
            | CheckKind::Alias(_) => return None,
        }
        let own_max = match stored("OutputMaxSize") {
            Some(DefinitionValue::Size(size)) => usize::try_from(*size).ok(),
            _ => None,
        };
        Some(Self {
            name: format!("{}/{}", check.node, check.check_id).into(),
            kind,
            interval: fields.interval.to_std().max(INTERVAL_MIN),
            output_max: own_max.filter(|it| *it < output_max),
        })
    }
}

fn copy(value: &DefinitionValue, slot: Slot<'_>) {
    let strings = |texts: &[Text]| texts.iter().map(ToString::to_string).collect::<Vec<_>>();
    match (value, slot) {
        (DefinitionValue::Text(text), Slot::Text(to)) => *to = text.to_string(),
        (DefinitionValue::Flag(flag), Slot::Flag(to)) => *to = *flag,
        (DefinitionValue::Duration(nanos), Slot::Duration(to)) => *to = GoDuration(*nanos),
        (DefinitionValue::List(list), Slot::Statuses(to)) => to.0 = strings(list),
        (DefinitionValue::Header(header), Slot::Header(to)) => {
            *to = header.iter().map(|(name, values)| (name.to_string(), strings(values))).collect();
        }
        _ => {}
    }
}

/// Makes a request that may write look like that of another web site, from which agents accept no script.
///
/// It could otherwise register a script at this agent, which trusts its loopback address.
fn mark_as_foreign(request: &mut HttpRequest) {
    if request.body.is_empty() && matches!(request.method.as_str(), "" | "GET" | "HEAD") {
        return;
    }
    request.header.retain(|name, _| !name.eq_ignore_ascii_case("Origin"));
    request.header.insert("Origin".to_owned(), vec!["null".to_owned()]);
    // A redirect to another host drops the headers, and may keep the body.
    request.disable_redirects = true;
}
