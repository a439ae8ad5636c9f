//! Validates definitions, and words their errors.

use std::time::Duration;

use model::{SERF_HEALTH, Service, ServiceDetails, Text};

use super::{DEFINITION_BYTES_MAX, DEREGISTER_AFTER_MIN, FOREVER, ITEMS_MAX, NAME_BYTES_MAX};
use crate::definition::{CheckDefinition, CheckKind};
use crate::local::LocalError;

pub(super) fn check_registration_error(name: &Text, error: &LocalError) -> LocalError {
    LocalError::ConfiguredCheck(name.clone(), Box::new(error.clone()))
}

pub(super) fn invalid_check_type() -> LocalError {
    LocalError::Refused("Check type is not valid".to_owned())
}

pub(super) fn too_many(what: &str) -> LocalError {
    LocalError::Refused(format!("this node has reached the limit of {ITEMS_MAX} {what}"))
}

/// Validates the size of a service.
pub(super) fn validate_service(service: &Service) -> Result<(), LocalError> {
    // Each item has some overhead.
    let size = texts_of(service).map(|text| text.len() + 8).sum();
    validate_sizes("service", &service.id, &[&service.id, &service.name, &service.address], size)
}

/// Returns the texts of a service other than its id, name and address.
pub(super) fn texts_of(service: &Service) -> impl Iterator<Item = &Text> {
    let Service {
        id: _,
        name: _,
        tags,
        address: _,
        port: _,
        enable_tag_override: _,
        meta,
        create_index: _,
        modify_index: _,
        details: _,
    } = service;
    let ServiceDetails { weights: _, tagged_addresses, socket_path, ports, locality } =
        service.details();
    let tags = tags.iter().flatten();
    let meta = meta.iter().flat_map(|(name, value)| [name, value]);
    let tagged = tagged_addresses.iter().flat_map(|(tag, it)| [tag, &it.address]);
    let ports = ports.iter().map(|it| &it.name);
    let locality = Some(locality)
        .filter(|it| !it.is_empty())
        .into_iter()
        .flat_map(|it| [&it.region, &it.zone]);
    let socket_path = Some(socket_path).filter(|path| !path.is_empty());
    tags.chain(meta).chain(tagged).chain(ports).chain(locality).chain(socket_path)
}

/// Validates the id and the size of a check.
pub(super) fn validate_check(check: &CheckDefinition) -> Result<(), LocalError> {
    if check.id.to_lowercase() == Text::from(SERF_HEALTH).to_lowercase() {
        let text = format!("CheckID \"{SERF_HEALTH}\" is reserved for the leader");
        return Err(LocalError::Refused(text));
    }
    let names = [&check.id, &check.name, &check.service_id];
    let kind = check.kind.as_ref().map_or(0, CheckKind::size);
    validate_sizes("check", &check.id, &names, kind + check.notes.len())
}

fn validate_sizes(what: &str, id: &Text, names: &[&Text], size: usize) -> Result<(), LocalError> {
    if names.iter().any(|name| name.len() > NAME_BYTES_MAX) {
        let text =
            format!("ids, names and addresses of a {what} must not exceed {NAME_BYTES_MAX} bytes");
        return Err(LocalError::Refused(text));
    }
    if size > DEFINITION_BYTES_MAX {
        let text = format!("the {what} '{id}' is larger than {DEFINITION_BYTES_MAX} bytes");
        return Err(LocalError::Refused(text));
    }
    Ok(())
}

/// Logs names that are not valid in DNS. They work everywhere else.
pub(super) fn warn_about_dns_names(service: &Service) {
    let is_label =
        |name: &Text| name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'-');
    if !is_label(&service.name) {
        tracing::warn!(
            "service '{}' cannot be resolved over DNS, where names consist of letters, digits and hyphens",
            service.name
        );
    }
    let tags = service.tags.iter().flatten();
    for tag in tags.filter(|tag| !is_label(tag)) {
        tracing::debug!("tag '{tag}' of service '{}' cannot be resolved over DNS", service.name);
    }
}

/// Applies the minimum to a configured time; `None` if none is set.
pub(super) fn deregister_after(id: &Text, requested: Duration) -> Option<Duration> {
    if requested.is_zero() {
        return None;
    }
    if requested < DEREGISTER_AFTER_MIN {
        tracing::warn!(
            "check '{id}': raising the time until its service is deregistered to the minimum of {DEREGISTER_AFTER_MIN:?}"
        );
    }
    Some(requested.clamp(DEREGISTER_AFTER_MIN, FOREVER))
}
