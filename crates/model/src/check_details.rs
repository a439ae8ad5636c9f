//! The fields of a check that releases before 0.2.0 lack: type, definition and the tags of its service.
//!
//! Every check of an agent has a type. As a new field in the log, it would prevent a downgrade of every cluster.
//! So a standard type is stored as a number in places that older releases ignore.

use std::sync::{Arc, LazyLock};

use serde::{Deserialize, Serialize};

use crate::{Check, Instance, StoredDefinition, Text};

/// The standard types. Their positions are in logs and checkpoints, so new ones are appended.
const KINDS: [&str; 10] =
    ["script", "docker", "http", "tcp", "udp", "grpc", "h2ping", "ttl", "alias", "maintenance"];

/// The details that all checks with only a standard type share.
static SHARED: LazyLock<[Arc<CheckDetails>; KINDS.len()]> = LazyLock::new(|| {
    KINDS.map(|kind| Arc::new(CheckDetails { kind: kind.into(), ..CheckDetails::default() }))
});

/// The fields behind [`Check::details`], of which at least one is set.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CheckDetails {
    kind: Text,
    definition: StoredDefinition,
    service_tags: Vec<Text>,
}

impl CheckDetails {
    fn kind_number(&self) -> Option<u8> {
        let is_kind_only = self.definition.is_empty() && self.service_tags.is_empty();
        let position = KINDS.iter().position(|kind| is_kind_only && self.kind == *kind)?;
        u8::try_from(position).ok()
    }
}

impl Check {
    /// Returns the type, such as `http`; empty if it is unknown.
    pub fn kind(&self) -> &[u8] {
        self.details.as_ref().map(|details| details.kind.as_bytes()).unwrap_or_default()
    }

    /// Sets the type.
    pub fn set_kind(&mut self, kind: Text) {
        self.edit_details(|details| details.kind = kind);
    }

    /// Returns the definition, which only checks without an agent have.
    pub fn definition(&self) -> &StoredDefinition {
        static NONE: StoredDefinition = StoredDefinition::new();
        self.details.as_ref().map_or(&NONE, |details| &details.definition)
    }

    /// Sets the definition, without the fields that have their zero value.
    pub fn set_definition(&mut self, mut definition: StoredDefinition) {
        definition.retain(|_, value| value.is_set());
        self.edit_details(|details| details.definition = definition);
    }

    /// Returns the tags of the checked service. Only responses have them, and not inside of an [`Instance`].
    pub fn service_tags(&self) -> &[Text] {
        self.details.as_ref().map(|details| details.service_tags.as_slice()).unwrap_or_default()
    }

    /// Sets the tags of the checked service, for a response.
    pub fn set_service_tags(&mut self, tags: &[Text]) {
        self.edit_details(|details| details.service_tags = tags.to_vec());
    }

    /// Returns the number of the type if the details consist of a standard type only.
    pub fn kind_number(&self) -> Option<u8> {
        self.details.as_ref()?.kind_number()
    }

    /// Replaces the details by the standard type with this number; by none for a number of a later release.
    pub fn set_kind_number(&mut self, number: u8) {
        self.details = SHARED.get(usize::from(number)).cloned();
    }

    /// Returns the name of a feature in use that servers below level 3 can't store.
    pub fn feature(&self) -> Option<&'static str> {
        let details = self.details.as_ref().filter(|details| details.kind_number().is_none())?;
        Some(if details.definition.is_empty() { "custom check types" } else { "check definitions" })
    }

    fn edit_details(&mut self, edit: impl FnOnce(&mut CheckDetails)) {
        let mut details = self.details.take().map(Arc::unwrap_or_clone).unwrap_or_default();
        edit(&mut details);
        if let Some(number) = details.kind_number() {
            self.set_kind_number(number);
        } else if details != CheckDetails::default() {
            self.details = Some(Arc::new(details));
        }
    }
}

impl Instance {
    /// Returns the service tags of one of its checks; none for a check of the node.
    pub fn tags_of(&self, check: &Check) -> &[Text] {
        self.service.tags.as_deref().filter(|_| !check.service_id.is_empty()).unwrap_or_default()
    }
}

/// The encoding of checks in a registration: a standard type replaces the create index, which the store overwrites.
pub(crate) mod in_registration {
    use std::borrow::Cow;

    use serde::{Deserialize, Deserializer, Serializer};

    use crate::{Check, Index};

    pub(crate) fn serialize<S: Serializer>(checks: &[Check], out: S) -> Result<S::Ok, S::Error> {
        out.collect_seq(checks.iter().map(|check| match check.kind_number() {
            Some(number) => {
                let create_index = Index::MAX - Index::from(number);
                Cow::Owned(Check { create_index, details: None, ..check.clone() })
            }
            None => Cow::Borrowed(check),
        }))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<Check>, D::Error> {
        let mut checks = Vec::<Check>::deserialize(input)?;
        for check in checks.iter_mut().filter(|check| check.details.is_none()) {
            if let Ok(number) = u8::try_from(Index::MAX - check.create_index) {
                check.create_index = 0;
                check.set_kind_number(number);
            }
        }
        Ok(checks)
    }
}

#[cfg(test)]
mod tests {
    use serde::de::IgnoredAny;

    use super::*;
    use crate::Registration;

    #[test]
    fn standard_types_add_no_field_and_no_allocation() {
        for kind in KINDS.into_iter().chain(["", "custom"]) {
            let mut check = Check::default();
            check.set_kind(kind.into());
            let sent = Registration { checks: vec![check], ..Registration::default() };
            let bytes = rmp_serde::to_vec(&sent).unwrap();
            let received: Registration = rmp_serde::from_slice(&bytes).unwrap();
            assert_eq!(received, sent);

            let is_standard = kind != "custom";
            type Released = (IgnoredAny, IgnoredAny, Vec<[IgnoredAny; 10]>);
            assert_eq!(rmp_serde::from_slice::<Released>(&bytes).is_ok(), is_standard, "{kind}");
            assert_eq!(sent.feature().is_none(), is_standard, "{kind}");
            let address = |it: &Registration| it.checks[0].details.as_ref().map(Arc::as_ptr);
            assert_eq!(address(&sent) == address(&received), is_standard, "{kind}");
        }
    }
}
