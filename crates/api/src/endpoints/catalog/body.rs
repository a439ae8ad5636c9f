//! The decoders of registrations and their rows.

use model::{
    Check, DeregisterTarget, Deregistration, Node, Registration, RegistrationMode, Service, Text,
};

use super::fields::{read_definition, read_service_field, skip_or_refuse};
use crate::json::{DecodeError, Reader};

/// Decodes a registration, applies the defaults, and returns it with its datacenter.
pub(super) fn read_registration(
    reader: &mut Reader<'_>,
) -> Result<(Registration, Text), DecodeError> {
    let (mut datacenter, mut keeps_node) = (None, false);
    let mut node = Node::default();
    let (mut service, mut check, mut checks) = (None, None, Vec::new());
    reader.object(|reader, name| {
        match name {
            b"datacenter" => datacenter = reader.text()?,
            b"skipnodeupdate" => keeps_node = reader.bool()?.unwrap_or_default(),
            b"nodemeta" => node.meta = reader.pairs()?.unwrap_or_default(),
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
    // Only transactions compare indexes.
    let service = service.map(|service| Service { modify_index: 0, ..service });
    for check in &mut checks {
        check.modify_index = 0;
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
    let mut node = Node::default();
    reader.object(|reader, name| match name {
        b"meta" => reader.pairs().map(|meta| node.meta = meta.unwrap_or_default()),
        b"modifyindex" => reader.u64().map(|index| node.modify_index = index.unwrap_or(0)),
        _ => read_node_field(reader, name, &mut node),
    })?;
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
        b"id" => node.id = reader.text()?.unwrap_or_default(),
        _ => skip_or_refuse(reader, name)?,
    }
    Ok(())
}

/// Decodes a service; `None` for `null`.
pub(crate) fn read_service(reader: &mut Reader<'_>) -> Result<Option<Service>, DecodeError> {
    let mut service = Service::default();
    let is_present = reader.object(|reader, name| {
        match name {
            b"id" => service.id = reader.text()?.unwrap_or_default(),
            b"service" => service.name = reader.text()?.unwrap_or_default(),
            b"tags" => service.tags = reader.texts()?,
            b"address" => service.address = reader.text()?.unwrap_or_default(),
            b"port" => service.port = reader.i64()?.unwrap_or_default(),
            b"enabletagoverride" => {
                service.enable_tag_override = reader.bool()?.unwrap_or_default();
            }
            b"modifyindex" => service.modify_index = reader.u64()?.unwrap_or(0),
            _ => read_service_field(reader, name, &mut service)?,
        }
        Ok(())
    })?;
    if service.id.is_empty() {
        service.id = service.name.clone();
    }
    Ok(is_present.then_some(service))
}

/// Decodes a check; `None` for `null`.
pub(crate) fn read_check(reader: &mut Reader<'_>) -> Result<Option<Check>, DecodeError> {
    let mut check = Check::default();
    let is_present = reader.object(|reader, name| {
        let field = match name {
            b"node" => &mut check.node,
            b"checkid" => &mut check.check_id,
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
            _ => return skip_or_refuse(reader, name),
        };
        *field = reader.text()?.unwrap_or_default();
        Ok(())
    })?;
    if check.check_id.is_empty() {
        check.check_id = check.name.clone();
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
    reader.object(|reader, name| {
        match name {
            b"datacenter" => datacenter = reader.text()?,
            b"node" => node = reader.text()?,
            b"serviceid" => service = reader.text()?.unwrap_or_default(),
            b"checkid" => check = reader.text()?.unwrap_or_default(),
            _ => skip_or_refuse(reader, name)?,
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
