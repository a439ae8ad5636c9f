//! `/v1/internal/acl/why/`.

use serde::{Deserialize, Serialize};

/// Whether a token may do something, and which rule decides.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Verdict {
    /// Whether it may.
    pub allowed: bool,
    /// The rule or the default that decides.
    pub reason: String,
    /// The matching rules that lose against it.
    pub overridden: Vec<SourcedRule>,
    /// The rules that would deny it if they were enforced.
    pub would_deny: Vec<SourcedRule>,
    /// The matching rules that count only in other datacenters.
    pub other_datacenters: Vec<SourcedRule>,
    /// The rules that would still deny it with the proposed policy.
    pub conflicts: Vec<SourcedRule>,
    /// The rules of a policy that would allow it.
    pub proposed_policy: Option<String>,
}

/// A rule of a token.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct SourcedRule {
    /// The rule, as in a policy.
    pub rule: String,
    /// The policy or the identity that has it.
    pub source: String,
}
