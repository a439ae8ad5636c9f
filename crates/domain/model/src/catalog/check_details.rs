//! The fields of a check that take one pointer together: type, definition and the tags of its service.

use std::sync::{Arc, LazyLock};

use serde::{Deserialize, Deserializer, Serialize};

use crate::open_enum::open_enum;
use crate::{Check, Instance, StoredDefinition, Text};

open_enum! {
    /// How a check gets its status.
    CheckType {
        /// The registration names no type.
        Unspecified = "",
        /// A program runs.
        Script = "script",
        /// A program runs in a container.
        Docker = "docker",
        /// An HTTP request.
        Http = "http",
        /// A TCP connection.
        Tcp = "tcp",
        /// A UDP datagram.
        Udp = "udp",
        /// gRPC's health protocol.
        Grpc = "grpc",
        /// A PING frame of HTTP/2.
        H2Ping = "h2ping",
        /// The application reports it.
        Ttl = "ttl",
        /// It follows other checks.
        Alias = "alias",
        /// An operator has set the maintenance mode.
        Maintenance = "maintenance",
    }
}

/// The fields behind [`Check::details`], of which at least one is set.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CheckDetails {
    #[serde(rename = "1")]
    kind: CheckType,
    #[serde(rename = "2")]
    definition: StoredDefinition,
    #[serde(rename = "3")]
    service_tags: Vec<Text>,
}

impl CheckDetails {
    /// Returns the type, if nothing else is set.
    pub fn only_type(&self) -> Option<&CheckType> {
        let Self { kind, definition, service_tags } = self;
        (definition.is_empty() && service_tags.is_empty()).then_some(kind)
    }

    /// Returns the value for [`Check::details`]. All checks that have only a known type share one allocation.
    fn into_shared(self) -> Option<Arc<Self>> {
        static SHARED: LazyLock<Vec<Arc<CheckDetails>>> = LazyLock::new(|| {
            let details = |kind| Arc::new(CheckDetails { kind, ..CheckDetails::default() });
            CheckType::KNOWN.iter().cloned().map(details).collect()
        });
        (self != Self::default())
            .then(|| SHARED.iter().find(|it| ***it == self).cloned().unwrap_or_else(|| self.into()))
    }
}

pub(crate) fn deserialize_shared<'de, D: Deserializer<'de>>(
    input: D,
) -> Result<Option<Arc<CheckDetails>>, D::Error> {
    Ok(Option::deserialize(input)?.and_then(CheckDetails::into_shared))
}

impl Check {
    /// Returns the type.
    pub fn kind(&self) -> &CheckType {
        static NONE: CheckType = CheckType::Unspecified;
        self.details.as_ref().map_or(&NONE, |details| &details.kind)
    }

    /// Sets the type.
    pub fn set_kind(&mut self, kind: CheckType) {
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

    fn edit_details(&mut self, edit: impl FnOnce(&mut CheckDetails)) {
        let mut details = self.details.take().map(Arc::unwrap_or_clone).unwrap_or_default();
        edit(&mut details);
        self.details = details.into_shared();
    }
}

impl Instance {
    /// Returns the service tags of one of its checks; none for a check of the node.
    pub fn tags_of(&self, check: &Check) -> &[Text] {
        self.service.tags.as_deref().filter(|_| !check.service_id.is_empty()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_types_take_no_allocation() {
        for kind in CheckType::KNOWN.iter().cloned().chain(["custom".into()]) {
            let mut sent = Check::default();
            sent.set_kind(kind.clone());
            let received: Check =
                rmp_serde::from_slice(&rmp_serde::to_vec(&sent).unwrap()).unwrap();
            assert_eq!((&received, received.kind()), (&sent, &kind));
            let address = |it: &Check| it.details.as_ref().map(Arc::as_ptr);
            assert_eq!(address(&sent) == address(&received), kind.name() != b"custom", "{kind:?}");
        }
    }
}
