//! Finds tokens, policies and roles by name or by a prefix of their id.

use anyhow::{Result, bail, ensure};
use client::{AclKind, AclObject, Client, QueryOptions};
use model::{ANONYMOUS, ANONYMOUS_ACCESSOR, AclPolicy, parse_uuid};
use serde_json::Value;

use super::syntax::{Accessor, Id, Name, ReadToken};
use crate::flags::Parsed;

/// The most characters of a prefix by which the servers select tokens.
const SENT_PREFIX_MAX: usize = 4;

/// A client with the options of the command's reads.
pub(super) struct Lookup<'a> {
    pub(super) client: &'a Client,
    pub(super) options: QueryOptions,
}

impl Lookup<'_> {
    /// Reads the object that the flags select.
    pub(super) async fn selected(&self, kind: AclKind, parsed: &Parsed) -> Result<AclObject> {
        let is_own = ReadToken::read(parsed).self_;
        let id = if is_own { "self".to_owned() } else { self.selected_id(kind, parsed).await? };
        Ok(self.client.acl_read(kind, &id, &self.options).await?.value)
    }

    /// Returns the id of the object that the flags select.
    pub(super) async fn selected_id(&self, kind: AclKind, parsed: &Parsed) -> Result<String> {
        let Accessor { accessor_id, id } = Accessor::read(parsed);
        let id = if kind == AclKind::Token { id } else { Id::read(parsed).id };
        let id = [accessor_id, id].into_iter().find(|id| !id.is_empty());
        match (&id, &Name::read(parsed).name.filter(|name| !name.is_empty())) {
            (Some(prefix), _) => self.complete_id(kind, prefix).await,
            (None, Some(name)) => {
                let found = self.client.acl_read_by_name(kind, name, &self.options).await?;
                Ok(id_of(kind, &found.value).to_owned())
            }
            (None, None) if kind == AclKind::Token => bail!("-accessor-id is required"),
            (None, None) => bail!("-id or -name is required"),
        }
    }

    /// Returns the only id with this prefix. The name of a built-in object stands for its id.
    pub(super) async fn complete_id(&self, kind: AclKind, prefix: &str) -> Result<String> {
        ensure!(!prefix.is_empty(), "the {} ID is empty", kind.as_str());
        let built_in = match kind {
            AclKind::Token => (prefix == ANONYMOUS).then_some(ANONYMOUS_ACCESSOR),
            AclKind::Policy => (AclPolicy::built_in().iter())
                .find_map(|it| (it.name.as_bytes() == prefix.as_bytes()).then_some(it.id)),
            AclKind::Role => None,
        };
        if let Some(id) = built_in.or_else(|| parse_uuid(prefix.as_bytes())) {
            return Ok(id.to_string());
        }
        let all = if kind == AclKind::Token {
            // The text may be a secret that was given by mistake, and URLs end up in logs.
            let start: String = prefix.chars().take(SENT_PREFIX_MAX).collect();
            self.client.acl_tokens_by_prefix(&start, &self.options).await?.value
        } else {
            self.client.acl_list(kind, &self.options).await?.value
        };
        let is_meant =
            |id: &&str| id.get(..prefix.len()).is_some_and(|it| it.eq_ignore_ascii_case(prefix));
        let mut ids = all.iter().map(|it| id_of(kind, it)).filter(is_meant);
        match (ids.next(), ids.next()) {
            (Some(id), None) => Ok(id.to_owned()),
            (Some(_), Some(_)) => bail!("Partial {} ID is not unique: {prefix}", kind.as_str()),
            (None, _) => bail!("No such {} ID with prefix: {prefix}", kind.as_str()),
        }
    }
}

pub(super) fn id_of(kind: AclKind, object: &AclObject) -> &str {
    object.get(kind.id_field()).and_then(Value::as_str).unwrap_or_default()
}
