//! The [schema](crate::Schema) of sessions.

use std::collections::BTreeSet;

use model::{Session, Text};

use crate::values::{integer, objects, text, texts, uuid};
use crate::{Compiled, Condition, fields};

/// The steps of deciding whether a check belongs to the node or to a service.
const STEPS_PER_CHECK: usize = 16;

/// A session.
pub fn session(condition: Condition<'_>) -> Compiled<Session> {
    fields!(condition, |session: &Session| {
        "ID" => field(uuid, &session.id),
        "Name" => field(text, &session.name),
        "Node" => field(text, &session.node),
        "Checks" => field(texts, &session.checks),
        "NodeChecks" => field(node_checks, session),
        "ServiceChecks" => field(service_checks, service_check_ids(session)),
        "LockDelay" => field(integer, &session.lock_delay),
        "Behavior" => field(text, session.behavior.as_str().as_bytes()),
        "TTL" => field(text, &session.ttl),
    })
}

fn service_check_ids(session: &Session) -> &[Text] {
    session.service_checks.as_deref().map_or(&[], Vec::as_slice)
}

fn node_checks(condition: Condition<'_>) -> Compiled<Session> {
    let test = texts(condition)?;
    Ok(Box::new(move |session, budget| {
        if !budget.spend(session.checks.len() * STEPS_PER_CHECK) {
            return false;
        }
        let of_services = BTreeSet::from_iter(service_check_ids(session));
        let of_node = session.checks.iter().filter(|id| !of_services.contains(id));
        test(&Vec::from_iter(of_node.cloned()), budget)
    }))
}

fn service_checks(condition: Condition<'_>) -> Compiled<[Text]> {
    objects(condition, |condition| {
        fields!(condition, |id: &Text| {
            "ID" => field(text, id.as_bytes()),
            "Namespace" => field(text, b""),
        })
    })
}
