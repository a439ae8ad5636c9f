//! The criteria by which an agent selects among the rows of a list.

use serde::{Deserialize, Serialize};

use crate::{Text, TextMap, TokenSelection};

/// Tells a server which rows the caller will discard, so that it needn't read or send them.
///
/// A server may send more, as HashiCorp's do, so the caller applies the criteria again. They change
/// neither the indexes of a response, nor whether it counts as filtered by ACLs. Each field applies to the lists that it names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Criteria {
    /// A filter expression for nodes, instances, checks, sessions or prepared queries; empty for none.
    #[serde(skip_serializing_if = "crate::is_default")]
    pub expression: Text,
    /// The value of its selector `Datacenter`.
    #[serde(skip_serializing_if = "crate::is_default")]
    pub datacenter: Text,
    /// The pairs that the metadata of a node, or of an instance's node, must have.
    #[serde(skip_serializing_if = "crate::is_default")]
    pub node_meta: TextMap,
    /// The tags that an instance must have.
    #[serde(skip_serializing_if = "crate::is_default")]
    pub tags: Vec<Text>,
    /// What a token must have.
    #[serde(skip_serializing_if = "crate::is_default")]
    pub tokens: Option<TokenSelection>,
    /// Whether the summaries of all nodes are [abridged](crate::NodeSummary::abridge).
    #[serde(skip_serializing_if = "crate::is_default")]
    pub is_abridged: bool,
}
