//! The decoders of registrations and their rows.

use model::{
    Check, CheckType, DeregisterTarget, Deregistration, Locality, Node, Registration,
    RegistrationMode, Service, Text,
};

use super::fields::{read_definition, refuse_two_kinds, skip_listed, skip_only_listed};
use super::service::read_service;
use crate::json::{Decode, DecodeError, Reader};

/// Decodes a registration, applies the defaults, and returns it with its datacenter.
pub(super) fn read_registration(
    reader: &mut Reader<'_>,
) -> Result<(Registration, Text), DecodeError> {
    let (mut datacenter, mut keeps_node) = (None, false);
    let (mut node, mut locality) = (Node::default(), Locality::default());
    let (mut service, mut check, mut checks) = (None, None, Vec::new());
    reader.object_without_underscores(|reader, name| {
        match name {
            b"datacenter" => datacenter = reader.text()?,
            b"skipnodeupdate" => keeps_node = reader.bool()?.unwrap_or_default(),
            b"locality" => locality.decode(reader)?,
            b"service" => service = read_service(reader)?,
            b"check" => check = read_check(reader)?,
            b"checks" => {
                checks.clear();
                reader.list(|reader| {
                    checks.extend(read_check(reader)?);
                    Ok(())
                })?;
            }
            _ => read_node_field(reader, name, &mut node)?,
        }
        Ok(())
    })?;
    checks.extend(check);
    locality.add_to(&mut node.meta);
    // Only transactions compare indexes.
    let mut service = service.map(|service| Service { modify_index: 0, ..service });
    if let Some(service) = service.as_mut().filter(|_| node.adds_family_tags() && !keeps_node) {
        service.remove_family_tags();
    }
    for check in &mut checks {
        refuse_two_kinds(check.definition())
            .map_err(|error| DecodeError::Value(error.to_string()))?;
        check.modify_index = 0;
        // As in Consul, the checks of transactions get no type.
        if *check.kind() == CheckType::Unspecified {
            check.set_kind(CheckType::of_definition(check.definition()));
        }
        if check.node.is_empty() {
            check.node = node.name.clone();
        }
    }
    let mut registration = Registration { node, service, checks, ..Default::default() };
    if keeps_node {
        registration.mode = RegistrationMode::KeepNode;
    }
    Ok((registration, datacenter.unwrap_or_default()))
}

/// Decodes the node of a transaction.
pub(crate) fn read_node(reader: &mut Reader<'_>) -> Result<Node, DecodeError> {
    let (mut node, mut locality) = (Node::default(), Locality::default());
    reader.object_without_underscores(|reader, name| match name {
        b"locality" => locality.decode(reader),
        b"modifyindex" => reader.u64().map(|index| node.modify_index = index.unwrap_or(0)),
        _ => read_node_field(reader, name, &mut node),
    })?;
    locality.add_to(&mut node.meta);
    Ok(node)
}

fn read_node_field(
    reader: &mut Reader<'_>,
    name: &[u8],
    node: &mut Node,
) -> Result<(), DecodeError> {
    match name {
        b"node" => node.name = reader.text()?.unwrap_or_default(),
        b"address" => node.address = reader.text()?.unwrap_or_default(),
        b"taggedaddresses" => node.tagged_addresses = reader.pairs()?,
        b"meta" | b"nodemeta" => node.meta.extend(reader.pairs()?.unwrap_or_default()),
        b"id" => node.id = reader.text()?.unwrap_or_default(),
        _ => skip_listed(reader, name, "datacenter")?,
    }
    Ok(())
}

/// Decodes a check; `None` for `null`.
pub(crate) fn read_check(reader: &mut Reader<'_>) -> Result<Option<Check>, DecodeError> {
    let mut check = Check::default();
    // The agent's name for `CheckID`.
    let mut id = Text::default();
    let is_present = reader.object_without_underscores(|reader, name| {
        let field = match name {
            b"node" => &mut check.node,
            b"checkid" => &mut check.check_id,
            b"id" => &mut id,
            b"name" => &mut check.name,
            b"status" => &mut check.status,
            b"notes" => &mut check.notes,
            b"output" => &mut check.output,
            b"serviceid" => &mut check.service_id,
            b"servicename" => &mut check.service_name,
            b"type" => {
                return reader.text().map(|kind| check.set_kind(kind.unwrap_or_default().into()));
            }
            b"definition" => return read_definition(reader).map(|it| check.set_definition(it)),
            b"modifyindex" => return reader.u64().map(|it| check.modify_index = it.unwrap_or(0)),
            _ => return skip_listed(reader, name, "servicetags exposedport interval timeout"),
        };
        *field = reader.text()?.unwrap_or_default();
        Ok(())
    })?;
    if check.check_id.is_empty() {
        check.check_id = if id.is_empty() { check.name.clone() } else { id };
    }
    if check.status.is_empty() {
        check.status = Text::from(model::CRITICAL);
    }
    Ok(is_present.then_some(check))
}

pub(super) fn read_deregistration(
    reader: &mut Reader<'_>,
) -> Result<(Deregistration, Text), DecodeError> {
    let (mut datacenter, mut node) = (None, None);
    let (mut service, mut check) = (Text::default(), Text::default());
    reader.object_without_underscores(|reader, name| {
        match name {
            b"datacenter" => datacenter = reader.text()?,
            b"node" => node = reader.text()?,
            b"serviceid" => service = reader.text()?.unwrap_or_default(),
            b"checkid" => check = reader.text()?.unwrap_or_default(),
            _ => skip_only_listed(reader, name, "address")?,
        }
        Ok(())
    })?;
    let what = if !service.is_empty() {
        DeregisterTarget::Service(service)
    } else if !check.is_empty() {
        DeregisterTarget::Check(check)
    } else {
        DeregisterTarget::Node
    };
    let deregistration = Deregistration { node: node.unwrap_or_default(), target: what };
    Ok((deregistration, datacenter.unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::decode;

    fn registration(body: &str) -> Result<Registration, String> {
        let decoded = decode(body.as_bytes(), read_registration);
        decoded.map(|(registration, _)| registration).map_err(|error| error.to_string())
    }

    #[test]
    fn the_spellings_of_the_agent_mean_the_same() {
        let canonical = registration(
            r#"{"Node":"n","NodeMeta":{"a":"b"},"SkipNodeUpdate":true,
            "Service":{"Service":"web","EnableTagOverride":true,"SocketPath":"/s"},
            "Checks":[{"CheckID":"c","ServiceID":"web","Definition":{"HTTP":"u","TLSSkipVerify":true}},
                {"CheckID":"d","Name":"disk","Definition":{"ScriptArgs":["df"]}}]}"#,
        );
        let other = registration(
            r#"{"node":"n","meta":{"a":"b"},"skip_node_update":true,
            "service":{"name":"web","enable_tag_override":true,"socket_path":"/s"},
            "checks":[{"check_id":"c","service_id":"web","definition":{"http":"u","tls_skip_verify":true}},
                {"id":"d","name":"disk","definition":{"args":["df"]}}]}"#,
        );
        assert_eq!(other.unwrap(), canonical.unwrap());
    }

    #[test]
    fn a_definition_has_at_most_one_kind() {
        for (fields, is_valid) in [
            (r#""HTTP":"u","TCP":"a:1""#, false),
            (r#""TCP":"a:1","ScriptArgs":["true"]"#, false),
            (r#""HTTP":"u","TCP":"","ScriptArgs":[],"TTL":"0s""#, true),
        ] {
            let body =
                format!(r#"{{"Node":"n","Check":{{"Name":"c","Definition":{{{fields}}}}}}}"#);
            match registration(&body) {
                Ok(_) => assert!(is_valid, "{fields}"),
                Err(error) => assert!(!is_valid && error.contains("cannot have both"), "{error}"),
            }
        }
    }
}
