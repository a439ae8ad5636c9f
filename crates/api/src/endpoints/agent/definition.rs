//! The bodies of `/v1/agent/service/register` and `/v1/agent/check/register`: service and check definitions.
//!
//! The case of field names doesn't matter. As in the original, some fields have a second name with underscores.

use agent::definition::{
    CheckDefinition, CheckFields, Script, ServiceDefinition, Status, unsupported_field,
    unsupported_field_error,
};
use gocompat::GoDuration;
use http_server::Response;
use model::{Service, Text};

use crate::endpoints::catalog::fields::{read_header, read_service_field, skip_or_refuse};
use crate::error::bad_request;
use crate::json::{DecodeError, Reader, decode};

/// Maximum number of checks of a service.
const CHECKS_MAX: usize = 1_000;

/// The body of a check registration.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct CheckBody {
    id: Text,
    /// The id of a check inside of a service.
    check_id: Text,
    name: Text,
    notes: Text,
    service_id: Text,
    status: Text,
    fields: CheckFields,
    deregister_after: GoDuration,
    success_before_passing: u32,
    failures_before_critical: u32,
    failures_before_warning: u32,
    output_max_size: u32,
    /// A field of later releases that changes the result of the check and isn't supported.
    unsupported: Option<&'static str>,
}

/// The body of a service registration.
#[derive(Debug, Default)]
pub(crate) struct ServiceBody {
    service: Service,
    checks: Vec<CheckBody>,
}

impl CheckBody {
    /// Validates the body and converts it into a check definition.
    pub(crate) fn definition(self, token: Text) -> Result<CheckDefinition, Response> {
        if self.name.is_empty() {
            return Err(bad_request("Missing check name"));
        }
        self.reject_unsupported()?;
        let check = self.into_definition(token, "Bad check status")?;
        if check.kind.is_none() {
            return Err(bad_request(
                "Must provide TTL or Script/DockerContainerID/HTTP/TCP and Interval",
            ));
        }
        Ok(check)
    }

    /// Rejects a check with an unsupported or invalid field. Without it the check could test something else than intended.
    fn reject_unsupported(&self) -> Result<(), Response> {
        match self.unsupported {
            Some(field) => Err(bad_request(unsupported_field_error(field))),
            None => self.fields.validate().map_err(bad_request),
        }
    }

    /// Rejects a check of a service that is neither complete nor empty. The texts begin like those of a current Consul.
    fn reject_incomplete(&self) -> Result<(), Response> {
        let fields = &self.fields;
        // Clients that send unset fields have this one as `false`.
        let unset = CheckFields { h2ping_use_tls: fields.h2ping_use_tls, ..CheckFields::default() };
        if fields.clone().kind().is_some() || *self == (Self { fields: unset, ..Self::default() }) {
            return Ok(());
        }
        let has_target =
            fields.script.is_some() || !fields.http.is_empty() || !fields.tcp.is_empty();
        Err(bad_request(if has_target {
            "Invalid check: Interval must be > 0 for Script, HTTP, or TCP checks"
        } else {
            "Invalid check: TTL must be > 0 for TTL checks; other checks need a target such as HTTP"
        }))
    }

    /// Converts the body into a check definition without validating its name and its kind.
    fn into_definition(self, token: Text, bad_status: &str) -> Result<CheckDefinition, Response> {
        let status = match (self.status.is_empty(), Status::from_name(&self.status)) {
            (true, _) => None,
            (false, Some(status)) => Some(status),
            (false, None) => return Err(bad_request(bad_status)),
        };
        Ok(CheckDefinition {
            id: self.id,
            name: self.name,
            notes: self.notes,
            service_id: self.service_id,
            status,
            token,
            kind: self.fields.kind(),
            deregister_after: self.deregister_after.to_std(),
            success_before_passing: self.success_before_passing,
            failures_before_critical: self.failures_before_critical,
            failures_before_warning: self.failures_before_warning,
            output_max_size: self.output_max_size,
        })
    }
}

impl ServiceBody {
    /// Validates the body and converts it into a service definition.
    ///
    /// Empty checks are ignored. With `is_legacy`, as in the original, so are those without a complete kind, before their
    /// other fields are validated. They are logged.
    pub(crate) fn definition(
        self,
        token: Text,
        is_legacy: bool,
    ) -> Result<ServiceDefinition, Response> {
        if self.service.name.is_empty() {
            return Err(bad_request("Missing service name"));
        }
        self.checks.iter().try_for_each(CheckBody::reject_unsupported)?;
        if !is_legacy {
            self.checks.iter().try_for_each(CheckBody::reject_incomplete)?;
        }
        let name = &self.service.name;
        let complete = |check: &CheckBody| {
            let is_complete = check.fields.clone().kind().is_some();
            if is_legacy && !is_complete && check.fields != CheckFields::default() {
                tracing::warn!(
                    "ignoring a check of service {name:?}: it needs a TTL, or an Interval and a target such as HTTP"
                );
            }
            is_complete
        };
        let checks = self.checks.into_iter().filter(complete).map(|check| {
            let check =
                CheckBody { id: check.check_id.clone(), service_id: Text::default(), ..check };
            check.into_definition(
                token.clone(),
                "Status for checks must 'passing', 'warning', 'critical'",
            )
        });
        Ok(ServiceDefinition {
            checks: checks.collect::<Result<_, _>>()?,
            service: self.service,
            token,
        })
    }
}

/// Decodes a check.
pub(crate) fn read_check(reader: &mut Reader<'_>) -> Result<CheckBody, DecodeError> {
    let mut check = CheckBody::default();
    let (mut line, mut list) = (None, None);
    reader.object(|reader, name| {
        match name {
            b"id" => check.id = reader.text()?.unwrap_or_default(),
            b"checkid" | b"check_id" => check.check_id = reader.text()?.unwrap_or_default(),
            b"name" => check.name = reader.text()?.unwrap_or_default(),
            b"notes" => check.notes = reader.text()?.unwrap_or_default(),
            b"serviceid" | b"service_id" => check.service_id = reader.text()?.unwrap_or_default(),
            b"status" => check.status = reader.text()?.unwrap_or_default(),
            b"script" => {
                line = if reader.is_list()? {
                    read_args(reader)?
                } else {
                    reader.string()?.map(|line| Script::Shell(line.into_owned()))
                };
            }
            b"args" | b"scriptargs" | b"script_args" => list = read_args(reader)?,
            b"deregistercriticalserviceafter" | b"deregister_critical_service_after" => {
                check.deregister_after = reader.duration()?.unwrap_or_default();
            }
            b"successbeforepassing" | b"success_before_passing" => {
                check.success_before_passing = read_count(reader)?;
            }
            b"failuresbeforecritical" | b"failures_before_critical" => {
                check.failures_before_critical = read_count(reader)?;
            }
            b"failuresbeforewarning" | b"failures_before_warning" => {
                check.failures_before_warning = read_count(reader)?;
            }
            b"outputmaxsize" | b"output_max_size" => check.output_max_size = read_count(reader)?,
            // The field `Token` is ignored: the token of the request is used.
            _ => match unsupported_field(name) {
                Some(field) if reader.skip_is_set()? => check.unsupported = Some(field),
                Some(_) => {}
                None => read_kind_field(reader, name, &mut check.fields)?,
            },
        }
        Ok(())
    })?;
    // A list of arguments takes precedence over a shell command.
    let list = list.filter(|list| !list.is_empty());
    check.fields.script = list.or(line).filter(|script| !script.is_empty());
    Ok(check)
}

/// Decodes a field that says how a check is run, or skips it.
fn read_kind_field(
    reader: &mut Reader<'_>,
    name: &[u8],
    fields: &mut CheckFields,
) -> Result<(), DecodeError> {
    match name {
        b"http" => fields.http = read_string(reader)?,
        b"tcp" => fields.tcp = read_string(reader)?,
        b"dockercontainerid" | b"docker_container_id" => {
            fields.docker_container = read_string(reader)?;
        }
        b"shell" => fields.shell = read_string(reader)?,
        b"tlsskipverify" | b"tls_skip_verify" => fields.tls_skip_verify = read_flag(reader)?,
        b"interval" => fields.interval = reader.duration()?.unwrap_or_default(),
        b"timeout" => fields.timeout = reader.duration()?.unwrap_or_default(),
        b"ttl" => fields.ttl = reader.duration()?.unwrap_or_default(),
        b"method" => fields.request.method = read_string(reader)?,
        b"body" => fields.request.body = read_string(reader)?,
        b"disableredirects" | b"disable_redirects" => {
            fields.request.disable_redirects = read_flag(reader)?
        }
        b"tlsservername" | b"tls_server_name" => fields.tls_server_name = read_string(reader)?,
        b"tcpusetls" | b"tcp_use_tls" => fields.tcp_use_tls = read_flag(reader)?,
        b"udp" => fields.udp = read_string(reader)?,
        b"grpc" => fields.grpc = read_string(reader)?,
        b"grpcusetls" | b"grpc_use_tls" => fields.grpc_use_tls = read_flag(reader)?,
        b"h2ping" => fields.h2ping = read_string(reader)?,
        b"h2pingusetls" | b"h2ping_use_tls" => fields.h2ping_use_tls = reader.bool()?,
        b"aliasnode" | b"alias_node" => fields.alias.node = read_string(reader)?.into(),
        b"aliasservice" | b"alias_service" => fields.alias.service = read_string(reader)?.into(),
        b"header" => {
            let header = read_header(reader)?.into_iter().map(|(name, values)| {
                (name.to_string(), values.iter().map(Text::to_string).collect())
            });
            fields.request.header = header.collect();
        }
        _ => skip_or_refuse(reader, name)?,
    }
    Ok(())
}

/// Decodes a service. Its checks are those of `Checks`, followed by `Check`.
pub(crate) fn read_service(reader: &mut Reader<'_>) -> Result<ServiceBody, DecodeError> {
    let mut service = Service::default();
    let (mut check, mut checks) = (None, Vec::new());
    reader.object(|reader, name| {
        match name {
            b"id" => service.id = reader.text()?.unwrap_or_default(),
            b"name" => service.name = reader.text()?.unwrap_or_default(),
            b"tags" => service.tags = reader.texts()?,
            b"address" => service.address = reader.text()?.unwrap_or_default(),
            b"port" => service.port = reader.i64()?.unwrap_or_default(),
            b"enabletagoverride" | b"enable_tag_override" => {
                service.enable_tag_override = reader.bool()?.unwrap_or_default();
            }
            b"check" => check = Some(read_check(reader)?),
            b"checks" => {
                checks.clear();
                reader.list(|reader| {
                    if checks.len() == CHECKS_MAX {
                        return Err(DecodeError::Value(format!(
                            "a service has at most {CHECKS_MAX} checks"
                        )));
                    }
                    checks.push(read_check(reader)?);
                    Ok(())
                })?;
            }
            _ => read_service_field(reader, name, &mut service)?,
        }
        Ok(())
    })?;
    if service.id.is_empty() {
        service.id = service.name.clone();
    }
    checks.extend(check);
    Ok(ServiceBody { service, checks })
}

fn read_flag(reader: &mut Reader<'_>) -> Result<bool, DecodeError> {
    Ok(reader.bool()?.unwrap_or_default())
}

fn read_string(reader: &mut Reader<'_>) -> Result<String, DecodeError> {
    Ok(reader.string()?.unwrap_or_default().into_owned())
}

/// Decodes a program and its arguments.
fn read_args(reader: &mut Reader<'_>) -> Result<Option<Script>, DecodeError> {
    let mut arguments = Vec::new();
    let is_present = reader.list(|reader| {
        arguments.push(read_string(reader)?);
        Ok(())
    })?;
    Ok(is_present.then_some(Script::Args(arguments)))
}

/// Decodes a number of results or bytes. Larger numbers than `u32::MAX` are reduced to it.
fn read_count(reader: &mut Reader<'_>) -> Result<u32, DecodeError> {
    let count = reader.u64()?.unwrap_or_default();
    Ok(u32::try_from(count).unwrap_or(u32::MAX))
}

pub(crate) fn fuzz(bytes: &[u8]) {
    if let Ok(check) = decode(bytes, read_check) {
        let _ = check.definition(Text::default());
    }
    for is_legacy in [false, true] {
        if let Ok(service) = decode(bytes, read_service) {
            let _ = service.definition(Text::default(), is_legacy);
        }
    }
}

#[cfg(test)]
mod tests;
