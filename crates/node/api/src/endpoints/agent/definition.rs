//! The bodies of `/v1/agent/service/register` and `/v1/agent/check/register`: service and check definitions.
//!
//! Neither the case nor the underscores of field names matter.

use agent::definition::{
    CheckDefinition, CheckFields, Field, KindFields, Script, ServiceDefinition, ServiceFields,
    Slot, unsupported_field, unsupported_field_error,
};
use http_server::Response;
use model::{Service, ServicePort, Text};

use crate::endpoints::catalog::fields::{
    read_addresses, read_header, read_meta, read_ports, read_service_locality, read_statuses,
    read_weights, skip_or_refuse, skip_or_refuse_in_service,
};
use crate::error::{bad_request, internal_error};
use crate::json::{DecodeError, Reader, decode};

/// Maximum number of checks of a service.
const CHECKS_MAX: usize = 1_000;

/// The body of a check registration.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct CheckBody {
    fields: CheckFields,
    /// A field of later releases that changes the result of the check and isn't supported.
    unsupported: Option<&'static str>,
    unknown: UnknownField,
}

/// The body of a service registration.
#[derive(Debug, Default)]
pub(crate) struct ServiceBody {
    service: Service,
    checks: Vec<CheckBody>,
    unknown: UnknownField,
}

/// The first field with a value that no release of Consul knows, in lower case.
#[derive(Debug, Default, PartialEq)]
struct UnknownField(Option<String>);

impl UnknownField {
    /// Skips a field that is not part of the definition. `skip` gets those that a current Consul knows.
    fn skip(
        &mut self,
        reader: &mut Reader<'_>,
        name: &[u8],
        skip: fn(&mut Reader<'_>, &[u8]) -> Result<(), DecodeError>,
    ) -> Result<(), DecodeError> {
        // The token of the request is used instead of `Token`.
        const KNOWN: &str = "token kind proxy proxydestination connect namespace partition peername proxyhttp proxygrpc";
        let letters = name.iter().filter(|byte| **byte != b'_');
        if let Some(known) = KNOWN.split(' ').find(|known| letters.clone().eq(known.as_bytes())) {
            return skip(reader, known.as_bytes());
        }
        if reader.skip_has_set_member(1)? && self.0.is_none() {
            self.0 = Some(String::from_utf8_lossy(name).into_owned());
        }
        Ok(())
    }

    fn reject(&self) -> Result<(), Response> {
        let Some(name) = &self.0 else { return Ok(()) };
        Err(bad_request(format!("Request decode failed: json: unknown field {name:?}")))
    }
}

impl CheckBody {
    /// Validates the body and converts it into a check definition.
    pub(crate) fn definition(mut self, token: Text) -> Result<CheckDefinition, Response> {
        self.validate()?;
        // `CheckID` is the id of a check inside of a service.
        self.fields.common.check_id.clear();
        if self.fields.common.name.is_empty() {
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

    /// Rejects unknown fields and contradictory ones, with the texts of Consul.
    fn validate(&self) -> Result<(), Response> {
        self.unknown.reject()?;
        let CheckFields { common, kind } = &self.fields;
        let reason = if kind.interval.0 > 0 && kind.ttl.0 > 0 {
            "Interval and TTL cannot both be specified"
        } else if common.failures_before_warning > common.failures_before_critical {
            "FailuresBeforeWarning can't be higher than FailuresBeforeCritical"
        } else {
            return Ok(());
        };
        Err(bad_request(format!("Invalid check: {reason}")))
    }

    /// Rejects a check with an unsupported or invalid field. Without it the check could test something else than intended.
    fn reject_unsupported(&self) -> Result<(), Response> {
        match self.unsupported {
            Some(field) => Err(bad_request(unsupported_field_error(field))),
            None => self.fields.kind.validate().map_err(|error| bad_request(error.to_string())),
        }
    }

    /// Rejects a check of a service that is neither complete nor empty. The texts begin like those of a current Consul.
    fn reject_incomplete(&self) -> Result<(), Response> {
        let fields = &self.fields.kind;
        // Clients that send unset fields have this one as `false`.
        let kind = KindFields { h2ping_use_tls: fields.h2ping_use_tls, ..KindFields::default() };
        if fields.kind().is_some()
            || self.fields == (CheckFields { kind, ..CheckFields::default() })
        {
            return Ok(());
        }
        let has_script = fields.script.is_some() || fields.args.is_some();
        let has_target = has_script || !fields.http.is_empty() || !fields.tcp.is_empty();
        Err(bad_request(if has_target {
            "Invalid check: Interval must be > 0 for Script, HTTP, or TCP checks"
        } else {
            "Invalid check: TTL must be > 0 for TTL checks; other checks need a target such as HTTP"
        }))
    }

    /// Converts the body into a check definition without validating its name and its kind.
    fn into_definition(self, token: Text, bad_status: &str) -> Result<CheckDefinition, Response> {
        if !self.fields.has_valid_status() {
            return Err(bad_request(bad_status));
        }
        Ok(self.fields.into_definition(token))
    }
}

impl ServiceBody {
    /// Rejects unknown fields, unusable addresses and contradictory checks, with the statuses of Consul.
    fn validate(&self) -> Result<(), Response> {
        self.unknown.reject()?;
        model::validate::service_address(&self.service).map_err(bad_request)?;
        self.checks.iter().try_for_each(CheckBody::validate)?;
        model::validate::address_families(&self.service).map_err(internal_error)
    }

    /// Validates the body and converts it into a service definition. Empty checks are ignored.
    pub(crate) fn definition(self, token: Text) -> Result<ServiceDefinition, Response> {
        self.validate()?;
        if self.service.name.is_empty() {
            return Err(bad_request("Missing service name"));
        }
        self.checks.iter().try_for_each(CheckBody::reject_unsupported)?;
        self.checks.iter().try_for_each(CheckBody::reject_incomplete)?;
        let complete = |check: &CheckBody| check.fields.kind.kind().is_some();
        let checks = self.checks.into_iter().filter(complete).map(|mut check| {
            check.fields.common.id.clear();
            check.fields.common.service_id.clear();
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
    reader.object(|reader, name| {
        // As in the catalog, `IntervalDuration` and the like may stand beside a zero `Interval`.
        let short = name.strip_suffix(b"duration").unwrap_or(name);
        if let Some(Slot::Duration(duration)) = find(check.fields.slots(), short) {
            *duration = reader.duration()?.filter(|given| given.0 != 0).unwrap_or(*duration);
            return Ok(());
        }
        match (find(check.fields.slots(), name), unsupported_field(name)) {
            (Some(slot), _) => read_value(reader, slot),
            (None, Some(field)) => {
                check.unsupported = reader.skip_is_set()?.then_some(field).or(check.unsupported);
                Ok(())
            }
            (None, None) => check.unknown.skip(reader, name, skip_or_refuse),
        }
    })?;
    // Clients send these for unset fields.
    check.fields.kind.args.take_if(|args| args.is_empty());
    check.fields.kind.script.take_if(|script| script.is_empty());
    Ok(check)
}

/// Decodes a service. Its checks are those of `Checks`, followed by `Check`.
pub(crate) fn read_service(reader: &mut Reader<'_>) -> Result<ServiceBody, DecodeError> {
    let mut fields = ServiceFields::default();
    let (mut check, mut checks, mut unknown) = (None, Vec::new(), UnknownField::default());
    reader.object(|reader, name| {
        match name {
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
            // Responses have these fields, and a client may register what it has read.
            b"service" | b"datacenter" | b"contenthash" => drop(reader.string()?),
            b"createindex" | b"modifyindex" => drop(reader.u64()?),
            _ => match find(fields.slots(), name) {
                Some(slot) => read_value(reader, slot)?,
                None => unknown.skip(reader, name, skip_or_refuse_in_service)?,
            },
        }
        Ok(())
    })?;
    ServicePort::validate_all(&fields.ports, fields.port).map_err(DecodeError::Value)?;
    let mut service = Service::from(fields);
    if service.id.is_empty() {
        service.id = service.name.clone();
    }
    checks.extend(check);
    Ok(ServiceBody { service, checks, unknown })
}

fn find<'a>(
    mut slots: impl Iterator<Item = (&'static Field, Slot<'a>)>,
    name: &[u8],
) -> Option<Slot<'a>> {
    slots.find_map(|(field, slot)| field.has_key(name).then_some(slot))
}

fn read_value(reader: &mut Reader<'_>, slot: Slot<'_>) -> Result<(), DecodeError> {
    match slot {
        Slot::Text(text) => *text = reader.string()?.unwrap_or_default().into_owned(),
        Slot::Flag(flag) => *flag = reader.bool()?.unwrap_or_default(),
        Slot::OptionalFlag(flag) => *flag = reader.bool()?,
        Slot::Count(count) => *count = reader.u64()?.unwrap_or(0).try_into().unwrap_or(u32::MAX),
        Slot::Integer(number) => *number = reader.i64()?.unwrap_or_default(),
        Slot::Duration(duration) => *duration = reader.duration()?.unwrap_or_default(),
        Slot::List(list) => *list = reader.texts()?.as_deref().map(strings),
        Slot::Script(script) => {
            *script = if reader.is_list()? {
                reader.texts()?.map(|args| Script::Args(strings(&args)))
            } else {
                reader.string()?.map(|line| Script::Shell(line.into_owned()))
            };
        }
        Slot::Header(header) => {
            let pairs = read_header(reader)?.into_iter();
            *header = pairs.map(|(name, values)| (name.to_string(), strings(&values))).collect();
        }
        Slot::Statuses(statuses) => statuses.0 = strings(&read_statuses(reader)?),
        Slot::Meta(meta) => *meta = read_meta(reader)?,
        Slot::Weights(weights) => *weights = read_weights(reader)?,
        Slot::Addresses(addresses) => *addresses = read_addresses(reader)?,
        Slot::Ports(ports) => *ports = read_ports(reader)?,
        Slot::Locality(locality) => *locality = read_service_locality(reader)?,
    }
    Ok(())
}

fn strings(texts: &[Text]) -> Vec<String> {
    texts.iter().map(Text::to_string).collect()
}

pub(crate) fn fuzz(bytes: &[u8]) {
    if let Ok(check) = decode(bytes, read_check) {
        let _ = check.definition(Text::default());
    }
    if let Ok(service) = decode(bytes, read_service) {
        let _ = service.definition(Text::default());
    }
}

#[cfg(test)]
mod tests;
