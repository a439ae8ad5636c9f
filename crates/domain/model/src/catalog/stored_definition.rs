//! Check definitions in the catalog, for programs that monitor nodes without an agent. Servers never run them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Check, CheckType, Text};

/// The fields of a definition that are set, by their name in [`DEFINITION_FIELDS`].
pub type StoredDefinition = BTreeMap<Text, DefinitionValue>;

/// The value of a field of a [`StoredDefinition`].
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum DefinitionValue {
    /// A string.
    Text(Text),
    /// A boolean.
    Flag(bool),
    /// A size in bytes.
    Size(u64),
    /// A duration in nanoseconds.
    Duration(i64),
    /// A list of strings.
    List(Vec<Text>),
    /// HTTP header values by name.
    Header(BTreeMap<Text, Vec<Text>>),
}

impl DefinitionValue {
    /// Returns whether it differs from the zero value of its type.
    pub fn is_set(&self) -> bool {
        match self {
            Self::Text(text) => !text.is_empty(),
            Self::Flag(flag) => *flag,
            Self::Size(size) => *size != 0,
            Self::Duration(nanos) => *nanos != 0,
            Self::List(list) => !list.is_empty(),
            Self::Header(header) => !header.is_empty(),
        }
    }

    /// Returns its approximate size in bytes.
    pub fn size(&self) -> usize {
        let of_list = |list: &[Text]| list.iter().map(|it| it.len() + 2).sum::<usize>();
        match self {
            Self::Text(text) => text.len(),
            Self::Flag(_) | Self::Size(_) | Self::Duration(_) => 8,
            Self::List(list) => of_list(list),
            Self::Header(header) => header.iter().map(|(name, it)| name.len() + of_list(it)).sum(),
        }
    }
}

impl CheckType {
    /// Returns the type that a definition describes. If it describes several, the precedence is that of Consul.
    pub fn of_definition(definition: &StoredDefinition) -> Self {
        let has = |name: &&str| match definition.get(name.as_bytes()) {
            Some(DefinitionValue::Duration(nanos)) => *nanos > 0,
            value => value.is_some_and(DefinitionValue::is_set),
        };
        let kinds: [(&str, &[&str]); 11] = [
            ("grpc", &["GRPC", "Interval"]),
            ("http", &["HTTP", "Interval"]),
            ("ttl", &["TTL"]),
            ("tcp", &["TCP", "Interval"]),
            ("udp", &["UDP", "Interval"]),
            ("alias", &["AliasNode"]),
            ("alias", &["AliasService"]),
            ("docker", &["ScriptArgs", "DockerContainerID", "Interval"]),
            ("script", &["ScriptArgs"]),
            ("h2ping", &["H2PING", "Interval"]),
            ("os_service", &["OSService", "Interval"]),
        ];
        let found = kinds.into_iter().find(|(_, fields)| fields.iter().all(has));
        found.map(|(name, _)| name.into()).unwrap_or_default()
    }
}

/// The type of a [`DefinitionValue`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "the values carry the documentation")]
pub enum DefinitionType {
    Text,
    Flag,
    Size,
    Duration,
    List,
    Header,
}

/// The fields of a definition. JSON and snapshots use the same names.
pub const DEFINITION_FIELDS: [(&str, DefinitionType); 28] = [
    ("HTTP", DefinitionType::Text),
    ("Header", DefinitionType::Header),
    ("Method", DefinitionType::Text),
    ("Body", DefinitionType::Text),
    ("DisableRedirects", DefinitionType::Flag),
    ("TLSServerName", DefinitionType::Text),
    ("TLSSkipVerify", DefinitionType::Flag),
    ("TCP", DefinitionType::Text),
    ("TCPUseTLS", DefinitionType::Flag),
    ("UDP", DefinitionType::Text),
    ("GRPC", DefinitionType::Text),
    ("GRPCUseTLS", DefinitionType::Flag),
    ("H2PING", DefinitionType::Text),
    ("H2PingUseTLS", DefinitionType::Flag),
    ("OSService", DefinitionType::Text),
    ("ScriptArgs", DefinitionType::List),
    ("DockerContainerID", DefinitionType::Text),
    ("Shell", DefinitionType::Text),
    ("AliasNode", DefinitionType::Text),
    ("AliasService", DefinitionType::Text),
    (SESSION_NAME, DefinitionType::Text),
    ("OutputMaxSize", DefinitionType::Size),
    ("TTL", DefinitionType::Duration),
    ("Interval", DefinitionType::Duration),
    ("Timeout", DefinitionType::Duration),
    ("DeregisterCriticalServiceAfter", DefinitionType::Duration),
    (EXPECTED_STATUSES, DefinitionType::List),
    (EXPECTED_TEXT, DefinitionType::Text),
];

/// The field of a definition with the statuses that pass an HTTP check.
pub const EXPECTED_STATUSES: &str = "ExpectedStatuses";

/// The field of a definition with the text that an HTTP check expects in the body.
pub const EXPECTED_TEXT: &str = "ExpectedText";

/// The field of a definition that names the sessions which its check follows.
pub const SESSION_NAME: &str = "SessionName";

impl Check {
    /// Returns whether its definition expects statuses or a text.
    pub fn has_expectations(&self) -> bool {
        let definition = self.definition();
        [EXPECTED_STATUSES, EXPECTED_TEXT].iter().any(|it| definition.contains_key(it.as_bytes()))
    }

    /// Returns the name of the sessions that set its status, if it has the type `session`.
    pub fn session_name(&self) -> Option<&Text> {
        if self.kind().name() != b"session" {
            return None;
        }
        match self.definition().get(&Text::from(SESSION_NAME))? {
            DefinitionValue::Text(name) => Some(name),
            _ => None,
        }
    }
}
