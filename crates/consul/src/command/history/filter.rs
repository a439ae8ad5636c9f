//! The flags that select changes, for `history list` and `history follow`.

use anyhow::{Result, anyhow, bail};
use client::history::{Change, ChangeFilter};
use client::{Client, QueryOptions};
use model::{Text, Uuid};

use super::author;
use crate::flags::{Flag, Parsed, flags};
use crate::keys;

flags! {
    /// Flags that select changes.
    struct FilterFlags {
        /// Show only changes by the token with this accessor ID; its first characters suffice.
        accessor: Option<String> as "id",
        /// Show only these kinds, separated by commas: kv, node, service, check, session, policy, role, token, query,
        /// auth-method, binding-rule, authority, operator, history.
        kind: Vec<String> as "kinds",
        /// Show only the object with this name: a key, a node, NODE/ID for services and checks, or an ID.
        name: Option<String> as "name",
        /// Show only objects whose names start with this prefix.
        prefix: String as "prefix",
        /// Show only the instances and checks of this service.
        service: Option<String> as "name",
    }
}

pub(super) const FILTER: &[Flag] = FilterFlags::TABLE;

/// The permission that a list may lack.
pub(super) const NEEDS: &str = "-accessor needs a token with acl = \"read\"";

/// The changes that a command line selects.
#[derive(Debug, Clone)]
pub(super) struct Filter {
    /// The conditions that the source of the changes applies.
    pub(super) conditions: ChangeFilter,
    /// The first characters of an accessor, as lists print them.
    accessor_prefix: Option<String>,
}

impl Filter {
    pub(super) fn read(parsed: &Parsed) -> Result<Self> {
        let FilterFlags { accessor, kind, name, prefix, service } = FilterFlags::read(parsed);
        let kinds = kind.iter().flat_map(|list| list.split(',')).map(super::kind);
        let whole = accessor.as_deref().and_then(|text| Uuid::try_parse(text).ok());
        let accessor_prefix = accessor.filter(|_| whole.is_none()).map(|it| it.to_lowercase());
        if let Some(text) = &accessor_prefix
            && !text.chars().all(|c| c.is_ascii_hexdigit() || c == '-')
        {
            bail!("Invalid -accessor {text:?}: expected the accessor ID of a token");
        }
        let conditions = ChangeFilter {
            kinds: kinds.collect::<Result<_, _>>()?,
            name: name.as_deref().map(object_name).transpose()?,
            prefix: keys::strip_slash(&prefix).into(),
            service: service.as_deref().map(Text::from),
            accessor: whole,
        };
        Ok(Self { conditions, accessor_prefix })
    }

    /// Makes a shortened accessor a condition if it names one token, so that the servers skip the changes of all others.
    pub(super) async fn complete_accessor(&mut self, client: &Client, options: &QueryOptions) {
        if let Some(prefix) = &self.accessor_prefix {
            self.conditions.accessor = author::only_token(client, options, prefix).await;
        }
    }

    /// Returns whether to show a change that meets the conditions.
    pub(super) fn keeps(&self, change: &Change) -> Result<bool> {
        match (&self.accessor_prefix, &change.author) {
            (None, _) => Ok(true),
            (Some(prefix), Some(author)) => Ok(author.accessor.starts_with(prefix)),
            (Some(_), None) => Err(anyhow!("Error! Permission denied: {NEEDS}")),
        }
    }
}

fn object_name(typed: &str) -> Result<Text> {
    match keys::strip_slash(typed) {
        "" => Err(anyhow!("Invalid -name: it is only a slash")),
        name => Ok(name.into()),
    }
}
