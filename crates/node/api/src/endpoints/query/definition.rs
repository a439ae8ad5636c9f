//! The JSON form of a prepared query's definition.

use http_server::Response;
use model::{PreparedQuery, QueryDetails, QueryService, QueryTemplate, Text, Uuid};

use super::parse_id;
use crate::endpoints::catalog::fields::refuse_unknown;
use crate::error::internal_error;
use crate::json::{DecodeError, Encode, Object, Reader, object};

/// The body of a prepared query definition.
#[derive(Default)]
pub(super) struct QueryBody {
    pub(super) id: Text,
    session: Text,
    query: PreparedQuery,
}

impl QueryBody {
    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut definition = Self::default();
        let (query, mut details) = (&mut definition.query, QueryDetails::default());
        reader.object(|reader, name| {
            match name {
                b"id" => definition.id = reader.text()?.unwrap_or_default(),
                b"name" => query.name = reader.text()?.unwrap_or_default(),
                b"session" => definition.session = reader.text()?.unwrap_or_default(),
                b"token" => query.token = reader.text()?.unwrap_or_default(),
                b"template" => query.template = read_template(reader, &mut details)?,
                b"service" => query.service = read_service(reader, &mut details)?,
                b"dns" => query.dns_ttl = read_dns(reader)?,
                _ => refuse_unknown(reader, name)?,
            }
            Ok(())
        })?;
        query.service.details = details.if_set();
        Ok(definition)
    }

    pub(super) fn with_id(self, id: Uuid) -> Result<PreparedQuery, Response> {
        let session = if self.session.is_empty() {
            None
        } else {
            match parse_id(&self.session) {
                Some(session) => Some(session),
                None => return Err(internal_error(format!("invalid session {:?}", self.session))),
            }
        };
        Ok(PreparedQuery { id, session, ..self.query })
    }
}

/// Fields of later releases that change the result of a query and aren't supported.
const UNSUPPORTED_FIELDS: &[&[u8]] = &[b"connect", b"peer", b"samenessgroup"];

/// Skips a further field. One that is set is an error if it is unknown or unsupported.
fn skip_unknown(reader: &mut Reader<'_>, name: &[u8]) -> Result<(), DecodeError> {
    if !UNSUPPORTED_FIELDS.contains(&name) {
        return refuse_unknown(reader, name);
    }
    if reader.skip_is_set()? {
        return Err(DecodeError::Value("belongs to later releases and isn't supported".to_owned()));
    }
    Ok(())
}

fn read_template(
    reader: &mut Reader<'_>,
    details: &mut QueryDetails,
) -> Result<QueryTemplate, DecodeError> {
    let mut template = QueryTemplate::default();
    reader.object(|reader, name| {
        match name {
            b"type" => template.kind = reader.text()?.unwrap_or_default(),
            b"removeemptytags" => details.remove_empty_tags = reader.bool()?.unwrap_or_default(),
            b"regexp" => template.regexp = reader.text()?.unwrap_or_default(),
            _ => skip_unknown(reader, name)?,
        }
        Ok(())
    })?;
    Ok(template)
}

fn read_service(
    reader: &mut Reader<'_>,
    details: &mut QueryDetails,
) -> Result<QueryService, DecodeError> {
    let mut service = QueryService::default();
    reader.object(|reader, name| {
        match name {
            b"service" => service.service = reader.text()?.unwrap_or_default(),
            b"failover" => {
                (service.nearest_n, service.datacenters) = (0, None);
                reader.object(|reader, name| {
                    match name {
                        b"nearestn" => service.nearest_n = reader.i64()?.unwrap_or_default(),
                        b"datacenters" => service.datacenters = reader.texts()?,
                        b"targets" => details.targets = read_targets(reader)?,
                        _ => skip_unknown(reader, name)?,
                    }
                    Ok(())
                })?;
            }
            b"onlypassing" => service.only_passing = reader.bool()?.unwrap_or_default(),
            b"near" => service.near = reader.text()?.unwrap_or_default(),
            b"tags" => service.tags = reader.texts()?,
            b"nodemeta" => service.node_meta = reader.pairs()?.unwrap_or_default(),
            b"servicemeta" => details.service_meta = reader.pairs()?.unwrap_or_default(),
            b"ignorecheckids" => details.ignore_check_ids = reader.texts()?.unwrap_or_default(),
            _ => skip_unknown(reader, name)?,
        }
        Ok(())
    })?;
    Ok(service)
}

/// Reads the datacenters of `Failover.Targets`.
fn read_targets(reader: &mut Reader<'_>) -> Result<Vec<Text>, DecodeError> {
    let mut targets = Vec::new();
    reader.list(|reader| {
        reader.object(|reader, name| {
            match name {
                b"datacenter" => targets.extend(reader.text()?.filter(|name| !name.is_empty())),
                _ => skip_unknown(reader, name)?,
            }
            Ok(())
        })?;
        Ok(())
    })?;
    Ok(targets)
}

fn read_dns(reader: &mut Reader<'_>) -> Result<Text, DecodeError> {
    let mut ttl = Text::default();
    reader.object(|reader, name| {
        match name {
            b"ttl" => ttl = reader.text()?.unwrap_or_default(),
            _ => refuse_unknown(reader, name)?,
        }
        Ok(())
    })?;
    Ok(ttl)
}

impl Encode for PreparedQuery {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            let Self { template, service, .. } = self;
            o.field("ID", &self.id).field("Name", &self.name);
            match self.session {
                Some(session) => o.field("Session", &session),
                None => o.field("Session", ""),
            };
            o.field("Token", &self.token)
                .object("Template", |o| {
                    o.field("Type", &template.kind)
                        .field("Regexp", &template.regexp)
                        .field("RemoveEmptyTags", &service.details().remove_empty_tags);
                })
                .object("Service", |o| write_service(o, service))
                .object("DNS", |o| {
                    o.field("TTL", &self.dns_ttl);
                })
                .field("CreateIndex", &self.create_index)
                .field("ModifyIndex", &self.modify_index);
        });
    }
}

fn write_service(o: &mut Object<'_>, service: &QueryService) {
    let QueryDetails { service_meta, ignore_check_ids, targets, .. } = service.details();
    o.field("Service", &service.service)
        .object("Failover", |o| {
            o.field("NearestN", &service.nearest_n).field("Datacenters", &service.datacenters);
            let targets = Vec::from_iter(targets.iter().map(Target));
            o.field("Targets", &(!targets.is_empty()).then_some(&targets));
        })
        .field("OnlyPassing", &service.only_passing)
        .field("Near", &service.near)
        .field("Tags", &service.tags);
    o.field("NodeMeta", &(!service.node_meta.is_empty()).then_some(&service.node_meta));
    o.field("ServiceMeta", &(!service_meta.is_empty()).then_some(service_meta));
    o.field("IgnoreCheckIDs", &(!ignore_check_ids.is_empty()).then_some(ignore_check_ids));
}

/// A datacenter in `Failover.Targets`.
struct Target<'a>(&'a Text);

impl Encode for Target<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Datacenter", self.0);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::decode;

    #[test]
    fn fields_of_later_releases_are_refused_where_they_matter() {
        for (fields, refused) in [
            (r#""Service":{"Connect":true}"#, "Service.Connect"),
            (
                r#""Service":{"Failover":{"Targets":[{"Peer":"a"}]}}"#,
                "Service.Failover.Targets.Peer",
            ),
            // Clients also send unset fields.
            (
                r#""Service":{"ServiceMeta":null,"Connect":false,"IgnoreCheckIDs":[],"Failover":{"Targets":null},"Other":null}"#,
                "",
            ),
        ] {
            let read = decode(format!("{{{fields}}}").as_bytes(), QueryBody::read);
            let reason = read.err().map(|error| error.to_string()).unwrap_or_default();
            let expected = match refused {
                "" => String::new(),
                field => {
                    format!("field {field:?}: belongs to later releases and isn't supported")
                }
            };
            assert_eq!(reason, expected, "{fields}");
        }
    }
}
