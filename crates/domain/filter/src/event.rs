//! The [schema](crate::Schema) of user events.

use model::UserEvent;

use crate::values::{integer, text, uuid};
use crate::{Compiled, Condition, fields};

/// A user event without its payload.
pub fn event(condition: Condition<'_>) -> Compiled<UserEvent> {
    fields!(condition, |event: &UserEvent| {
        "ID" => field(uuid, &event.id),
        "Name" => field(text, &event.name),
        "NodeFilter" => field(text, &event.filters.node),
        "ServiceFilter" => field(text, &event.filters.service),
        "TagFilter" => field(text, &event.filters.tag),
        "Version" => computed(integer, i64::try_from(event.version).unwrap_or(i64::MAX)),
        "LTime" => computed(integer, i64::try_from(event.ltime).unwrap_or(i64::MAX)),
    })
}
