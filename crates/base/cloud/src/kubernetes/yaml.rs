//! The fields of a kubeconfig file that we use ("kubeconfig (v1)" in the reference of Kubernetes), and their reader.
//!
//! The structs have no `Debug`, because they hold secrets.

use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use serde_saphyr::budget::BudgetBreach;
use serde_saphyr::{DuplicateKeyPolicy, Error};

/// The deepest nesting. That of a kubeconfig file is 7.
const DEPTH_MAX: usize = 32;

/// The most values, including the copies that aliases make. A file of 1 MiB from `kubectl` has about half as many.
const VALUES_MAX: usize = 200_000;

/// The most bytes of text, including the copies that anchors and aliases make.
const TEXT_BYTES_MAX: usize = 4 << 20;

/// Why a text can't be parsed. Unlike the library's errors, it quotes nothing, since the text has secrets.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum YamlError {
    #[error("invalid YAML in line {line}, or a value of the wrong type")]
    Invalid { line: u64 },
    #[error("nested more than {DEPTH_MAX} levels deep")]
    TooDeep,
    #[error("it has too many values, or its aliases expand to too much data")]
    TooLarge,
}

/// An optional text. A scalar such as `007` or `no` keeps its spelling.
#[derive(Default, Deserialize)]
#[serde(transparent)]
pub(super) struct Field(Option<String>);

impl Field {
    /// Returns the text. An empty one counts as unset.
    pub(super) fn get(&self) -> Option<&str> {
        self.0.as_deref().filter(|text| !text.is_empty())
    }

    pub(super) fn or_empty(&self) -> &str {
        self.get().unwrap_or_default()
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(super) struct Document {
    pub(super) current_context: Field,
    #[serde(deserialize_with = "null_as_empty")]
    pub(super) contexts: Vec<Entry>,
    #[serde(deserialize_with = "null_as_empty")]
    pub(super) clusters: Vec<Entry>,
    #[serde(deserialize_with = "null_as_empty")]
    pub(super) users: Vec<Entry>,
}

/// An item of the three lists. It has a name, and the field of its list.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Entry {
    pub(super) name: Field,
    #[serde(deserialize_with = "null_as_empty")]
    pub(super) context: ContextFields,
    #[serde(deserialize_with = "null_as_empty")]
    pub(super) cluster: ClusterFields,
    #[serde(deserialize_with = "null_as_empty")]
    pub(super) user: UserFields,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ContextFields {
    pub(super) cluster: Field,
    pub(super) user: Field,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(super) struct ClusterFields {
    pub(super) server: Field,
    pub(super) certificate_authority: Field,
    pub(super) certificate_authority_data: Field,
    pub(super) tls_server_name: Field,
    pub(super) insecure_skip_tls_verify: Option<bool>,
    pub(super) proxy_url: Field,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(super) struct UserFields {
    pub(super) client_certificate: Field,
    pub(super) client_certificate_data: Field,
    pub(super) client_key: Field,
    pub(super) client_key_data: Field,
    pub(super) token: Field,
    #[serde(rename = "tokenFile")]
    pub(super) token_file: Field,
    pub(super) username: Field,
    pub(super) password: Field,
    pub(super) exec: Option<ExecFields>,
    pub(super) auth_provider: Option<IgnoredAny>,
    #[serde(rename = "as")]
    pub(super) as_user: Option<IgnoredAny>,
    pub(super) as_groups: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ExecFields {
    pub(super) api_version: Field,
    pub(super) command: Field,
    #[serde(deserialize_with = "null_as_empty")]
    pub(super) args: Vec<Field>,
    #[serde(deserialize_with = "null_as_empty")]
    pub(super) env: Vec<Variable>,
    pub(super) provide_cluster_info: Option<bool>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Variable {
    pub(super) name: Field,
    pub(super) value: Field,
}

/// Reads a list or a mapping. `kubectl` writes an empty one as `null`.
fn null_as_empty<'de, T, D>(deserializer: D) -> Result<T, D::Error>
where
    T: Default + Deserialize<'de>,
    D: Deserializer<'de>,
{
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

/// Parses the first document of `text`. The library's `Budget` and `AliasLimits` describe the limits.
///
/// # Errors
/// If it is invalid, or exceeds a limit.
pub(super) fn parse(text: &str) -> Result<Document, YamlError> {
    let options = serde_saphyr::options! {
        budget: serde_saphyr::budget! {
            max_depth: DEPTH_MAX,
            max_nodes: VALUES_MAX,
            max_recorded_anchor_events: VALUES_MAX,
            max_total_scalar_bytes: TEXT_BYTES_MAX,
            max_recorded_anchor_bytes: TEXT_BYTES_MAX,
            // Hundreds of contexts may share one anchor.
            enforce_alias_anchor_ratio: false,
        },
        duplicate_keys: DuplicateKeyPolicy::LastWins,
        coerce_quoted_scalars: true,
        with_snippet: false,
    };
    match serde_saphyr::iter_from_str_with_options(text, options).next() {
        Some(document) => document.map_err(|error| without_text(&error)),
        None => Ok(Document::default()),
    }
}

fn without_text(error: &Error) -> YamlError {
    match error {
        Error::AliasError { error, .. } => without_text(error),
        Error::Budget { breach: BudgetBreach::Depth { .. }, .. } => YamlError::TooDeep,
        Error::Budget { .. } | Error::AliasReplayLimitExceeded { .. } => YamlError::TooLarge,
        _ => YamlError::Invalid { line: error.location().map_or(1, |location| location.line()) },
    }
}
