//! What the leader decides about a registration before it reaches the log.

use model::{
    Check, Command, Error, FeatureLevel, Node, Registration, RegistrationMode, Service, StateLookup,
};
use rpc::Consistency;
use store::View;

use crate::core::Core;
use crate::directory;
use crate::read::ensure_consistency;

/// Replaces the node of a registration that must not change it by the stored one. Runs before the ACL check.
pub(crate) fn resolve_kept_node(view: &View, command: &mut Command) {
    if let Command::Register(registration) = command
        && registration.mode() == RegistrationMode::KeepNode
        && let Some(stored) = StateLookup::node(view, &registration.node.name)
    {
        registration.node = Node::clone(&stored);
        registration.set_mode(RegistrationMode::KeepNode);
    }
}

/// Returns whether the command is an agent's registration that would change nothing but indexes.
pub(crate) async fn is_redundant(core: &Core, command: &Command) -> Result<bool, Error> {
    let Command::Register(registration) = command else { return Ok(false) };
    if registration.mode() != RegistrationMode::SkipUnchanged
        || !is_stored(registration, &core.state.view())
    {
        return Ok(false);
    }
    // The write becomes a read, which a deposed leader must not answer.
    ensure_consistency(core, Consistency::Default).await?;
    Ok(is_stored(registration, &core.state.view()))
}

fn is_stored(registration: &Registration, state: &dyn StateLookup) -> bool {
    let Registration { node, service, checks } = registration;
    let has_check = |check: &Check| {
        state.check(&check.node, &check.check_id).is_some_and(|stored| {
            let Check { create_index, modify_index, .. } = *stored;
            *stored == Check { create_index, modify_index, ..check.clone() }
        })
    };
    let has_service = |service: &Service| {
        state.service(&node.name, &service.id).is_some_and(|stored| {
            let Service { create_index, modify_index, .. } = *stored;
            *stored == Service { create_index, modify_index, ..service.clone() }
        })
    };
    checks.iter().all(has_check)
        && service.iter().all(has_service)
        && state.node(&node.name).is_some_and(|stored| {
            let Node { create_index, modify_index, .. } = *stored;
            *stored == Node { create_index, modify_index, ..node.clone() }
        })
}

/// Removes what an older server would ignore, so that all servers reach the same state.
pub(crate) fn adapt_to_servers(core: &Core, registration: &mut Registration) {
    let all_have = |level| directory::require_level(core, level).is_ok();
    let stores_types = all_have(FeatureLevel::Three);
    registration.set_keeps_unchanged_node(stores_types || all_have(FeatureLevel::Two));
    if !stores_types {
        let typed = registration.checks.iter_mut().filter(|check| check.kind_number().is_some());
        typed.for_each(|check| check.details = None);
    }
    if registration.mode() == RegistrationMode::SkipUnchanged {
        registration.set_mode(RegistrationMode::Write);
    }
}
