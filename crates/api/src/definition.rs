//! The bodies of `/v1/agent/service/register` and `/v1/agent/check/register`: service and check definitions.
//!
//! The case of field names doesn't matter. As in the original, some fields have a second name with underscores.

use ::agent::definition::{
    CheckDefinition, CheckFields, Script, ServiceDefinition, Status, unsupported_field,
    unsupported_field_error,
};
use model::{GoDuration, Service, Text};

use crate::error::bad_request;
use crate::http::Response;
use crate::json::{DecodeError, Reader, decode};

/// Maximum number of checks of a service.
const CHECKS_MAX: usize = 1_000;

/// The body of a check registration.
#[derive(Debug, Default)]
pub(crate) struct CheckBody {
    id: Text,
    name: Text,
    notes: Text,
    service_id: Text,
    status: Text,
    fields: CheckFields,
    deregister_after: GoDuration,
    success_before_passing: u32,
    failures_before_critical: u32,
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

    /// Rejects a check with an unsupported field. Without the field it could test something else than intended.
    fn reject_unsupported(&self) -> Result<(), Response> {
        match self.unsupported {
            Some(field) => Err(bad_request(unsupported_field_error(field))),
            None => Ok(()),
        }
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
        })
    }
}

impl ServiceBody {
    /// Validates the body and converts it into a service definition.
    ///
    /// As in the original, checks without a complete kind are ignored before their other fields are validated. They are
    /// logged.
    pub(crate) fn definition(self, token: Text) -> Result<ServiceDefinition, Response> {
        if self.service.name.is_empty() {
            return Err(bad_request("Missing service name"));
        }
        self.checks.iter().try_for_each(CheckBody::reject_unsupported)?;
        let name = &self.service.name;
        let complete = |check: &CheckBody| {
            let is_complete = check.fields.clone().kind().is_some();
            if !is_complete && check.fields != CheckFields::default() {
                tracing::warn!(
                    "ignoring a check of service {name:?}: it needs a TTL, or an Interval and one of HTTP, TCP and \
                     Script"
                );
            }
            is_complete
        };
        let checks = self.checks.into_iter().filter(complete).map(|check| {
            // The agent derives their ids and names from the service.
            let check = CheckBody {
                id: Text::default(),
                name: Text::default(),
                service_id: Text::default(),
                ..check
            };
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
        let fields = &mut check.fields;
        match name {
            b"id" => check.id = reader.text()?.unwrap_or_default(),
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
            b"http" => fields.http = read_string(reader)?,
            b"tcp" => fields.tcp = read_string(reader)?,
            b"dockercontainerid" | b"docker_container_id" => {
                fields.docker_container = read_string(reader)?;
            }
            b"shell" => fields.shell = read_string(reader)?,
            b"tlsskipverify" | b"tls_skip_verify" => {
                fields.tls_skip_verify = reader.bool()?.unwrap_or_default();
            }
            b"interval" => fields.interval = reader.duration()?.unwrap_or_default(),
            b"timeout" => fields.timeout = reader.duration()?.unwrap_or_default(),
            b"ttl" => fields.ttl = reader.duration()?.unwrap_or_default(),
            b"deregistercriticalserviceafter" | b"deregister_critical_service_after" => {
                check.deregister_after = reader.duration()?.unwrap_or_default();
            }
            b"successbeforepassing" | b"success_before_passing" => {
                check.success_before_passing = read_threshold(reader)?;
            }
            b"failuresbeforecritical" | b"failures_before_critical" => {
                check.failures_before_critical = read_threshold(reader)?;
            }
            // HTTP checks always send GET requests.
            b"method" => {
                if !matches!(read_string(reader)?.as_str(), "" | "GET") {
                    check.unsupported = unsupported_field(name);
                }
            }
            // The field `Token` is ignored: the token of the request is used.
            _ => match unsupported_field(name) {
                Some(field) if reader.skip_is_set()? => check.unsupported = Some(field),
                Some(_) => {}
                None => reader.skip()?,
            },
        }
        Ok(())
    })?;
    // A list of arguments takes precedence over a shell command.
    let list = list.filter(|list| !list.is_empty());
    check.fields.script = list.or(line).filter(|script| !script.is_empty());
    Ok(check)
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
            _ => reader.skip()?,
        }
        Ok(())
    })?;
    if service.id.is_empty() {
        service.id = service.name.clone();
    }
    checks.extend(check);
    Ok(ServiceBody { service, checks })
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

/// Decodes a number of consecutive results. Larger numbers than `u32::MAX` are reduced to it.
fn read_threshold(reader: &mut Reader<'_>) -> Result<u32, DecodeError> {
    let count = reader.u64()?.unwrap_or_default();
    Ok(u32::try_from(count).unwrap_or(u32::MAX))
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
mod tests {
    use std::time::Duration;

    use ::agent::definition::{CheckKind, Timing};

    use super::*;
    use crate::http::ResponseBody;

    /// The text of an error response.
    fn text(response: Response) -> String {
        assert_eq!(response.status, 400);
        match response.body {
            ResponseBody::Full(bytes) => String::from_utf8(bytes.to_vec()).unwrap(),
            ResponseBody::Stream(_) => panic!("error responses are not streamed"),
        }
    }

    fn check(body: &str) -> Result<CheckDefinition, String> {
        let check = decode(body.as_bytes(), read_check).map_err(|error| error.to_string())?;
        check.definition(Text::from("t")).map_err(text)
    }

    fn service(body: &str) -> Result<ServiceDefinition, String> {
        let service = decode(body.as_bytes(), read_service).map_err(|error| error.to_string())?;
        service.definition(Text::from("t")).map_err(text)
    }

    const fn timing(interval: u64, timeout: u64) -> Timing {
        Timing { interval: Duration::from_secs(interval), timeout: Duration::from_secs(timeout) }
    }

    /// A TTL check of ten seconds.
    fn ttl_check() -> CheckDefinition {
        CheckDefinition {
            name: Text::from("n"),
            token: Text::from("t"),
            kind: Some(CheckKind::Ttl(Duration::from_secs(10))),
            ..CheckDefinition::default()
        }
    }

    #[test]
    fn every_field_of_a_check_in_every_spelling() {
        let full = CheckDefinition {
            id: Text::from("i"),
            notes: Text::from("for people"),
            service_id: Text::from("web-1"),
            status: Some(Status::Warning),
            deregister_after: Duration::from_secs(5400),
            success_before_passing: 3,
            failures_before_critical: 2,
            kind: Some(CheckKind::Docker {
                container: "c".to_owned(),
                shell: "/bin/bash".to_owned(),
                script: Script::Shell("true".to_owned()),
                timing: timing(10, 1),
            }),
            ..ttl_check()
        };
        for body in [
            r#"{"ID":"i","Name":"n","Notes":"for people","ServiceID":"web-1","Status":"warning","DockerContainerID":"c","Shell":"/bin/bash","Script":"true","Interval":"10s","Timeout":"1s","DeregisterCriticalServiceAfter":"90m","SuccessBeforePassing":3,"FailuresBeforeCritical":2,"Token":"ignored","More":[{}]}"#,
            r#"{"id":"i","NAME":"n","notes":"for people","service_id":"web-1","status":"warning","docker_container_id":"c","shell":"/bin/bash","script":"true","interval":10000000000,"timeout":1e9,"deregister_critical_service_after":5400000000000,"success_before_passing":3.9,"failures_before_critical":2}"#,
        ] {
            assert_eq!(check(body), Ok(full.clone()), "{body}");
        }
    }

    /// These fields change the result of a check in later releases. Ignoring them could show a failed service as healthy.
    #[test]
    fn fields_of_later_releases_are_refused_by_name() {
        for (fields, named) in [
            (r#""GRPC":"a:1","Interval":"1s""#, "GRPC"),
            (r#""grpc":"a:1/web","GRPCUseTLS":true,"Interval":"1s""#, "GRPC"),
            (r#""AliasService":"db""#, "AliasService"),
            (r#""alias_node":"n""#, "AliasNode"),
            (r#""UDP":"a:1","Interval":"1s""#, "UDP"),
            (r#""H2PING":"a:1","Interval":"1s""#, "H2PING"),
            (r#""OSService":"web.service","Interval":"1s""#, "OSService"),
            (r#""TCP":"a:1","TCPUseTLS":true,"Interval":"1s""#, "TCPUseTLS"),
            (r#""HTTP":"http://a/","Method":"POST","Interval":"1s""#, "Method"),
            (r#""HTTP":"http://a/","Header":{"A":["b"]},"Interval":"1s""#, "Header"),
            // Together with a supported kind.
            (r#""TTL":"1s","GRPC":"a:1""#, "GRPC"),
        ] {
            let error = unsupported_field_error(named);
            let body = format!(r#"{{"Name":"n",{fields}}}"#);
            assert_eq!(check(&body), Err(error.clone()), "{fields}");
            for embedded in [
                format!(r#""Check":{{{fields}}}"#),
                format!(r#""Checks":[{{"TTL":"1s"}},{{{fields}}}]"#),
            ] {
                let body = format!(r#"{{"Name":"n",{embedded}}}"#);
                assert_eq!(service(&body), Err(error.clone()), "{embedded}");
            }
        }
        // Clients also send unset fields.
        let unset = r#"{"Name":"n","HTTP":"http://a/","Interval":"1s","Method":"GET","Header":{},"Body":"","GRPC":"","TCPUseTLS":false,"AliasNode":null,"GRPCUseTLS":true}"#;
        assert!(check(unset).unwrap().kind.is_some());
    }

    #[test]
    fn kinds() {
        let line = |line: &str| Script::Shell(line.to_owned());
        let list = |arguments: &[&str]| {
            Script::Args(arguments.iter().map(|&word| word.to_owned()).collect())
        };
        let run = |script| CheckKind::Script { script, timing: timing(10, 0) };
        for (fields, expected) in [
            (r#""TTL":"10s""#, CheckKind::Ttl(Duration::from_secs(10))),
            // A TTL takes precedence over other kinds.
            (
                r#""Script":"true","Interval":"10s","ttl":1e10"#,
                CheckKind::Ttl(Duration::from_secs(10)),
            ),
            (
                r#""HTTP":"http://a/","Interval":"10s","Timeout":"2s","TLSSkipVerify":true"#,
                CheckKind::Http {
                    url: "http://a/".to_owned(),
                    tls_skip_verify: true,
                    timing: timing(10, 2),
                },
            ),
            (
                r#""http":"http://a/","interval":"10s","tls_skip_verify":null"#,
                CheckKind::Http {
                    url: "http://a/".to_owned(),
                    tls_skip_verify: false,
                    timing: timing(10, 0),
                },
            ),
            (
                r#""TCP":"a:1","Interval":"10s""#,
                CheckKind::Tcp { address: "a:1".to_owned(), timing: timing(10, 0) },
            ),
            (r#""Script":"a b","Interval":"10s""#, run(line("a b"))),
            (r#""Script":["a","b c",null],"Interval":"10s""#, run(list(&["a", "b c", ""]))),
            (r#""Args":["a"],"Script":"b","Interval":"10s""#, run(list(&["a"]))),
            (r#""ScriptArgs":["a"],"Interval":"10s""#, run(list(&["a"]))),
            (r#""script_args":["a"],"Interval":"10s""#, run(list(&["a"]))),
            (r#""Args":[],"Script":"b","Interval":"10s""#, run(line("b"))),
            (r#""Args":null,"Script":"b","Interval":"10s""#, run(line("b"))),
        ] {
            let expected = CheckDefinition { kind: Some(expected), ..ttl_check() };
            let body = format!(r#"{{"Name":"n",{fields}}}"#);
            assert_eq!(check(&body), Ok(expected), "{body}");
        }
    }

    #[test]
    fn checks_that_are_refused() {
        const INCOMPLETE: &str =
            "Must provide TTL or Script/DockerContainerID/HTTP/TCP and Interval";
        for (body, expected) in [
            ("", "EOF"),
            ("[]", "expected an object, found a list"),
            ("{}", "Missing check name"),
            ("null", "Missing check name"),
            (r#"{"ID":"i","TTL":"10s"}"#, "Missing check name"),
            (r#"{"Name":"n","Status":"any"}"#, "Bad check status"),
            (r#"{"Name":"n","Status":"Passing","TTL":"1s"}"#, "Bad check status"),
            (r#"{"Name":"n"}"#, INCOMPLETE),
            (r#"{"Name":"n","TTL":""}"#, "field \"TTL\": time: invalid duration "),
            (r#"{"Name":"n","TTL":"0"}"#, INCOMPLETE),
            (r#"{"Name":"n","HTTP":"http://a"}"#, INCOMPLETE),
            (r#"{"Name":"n","Interval":"10s"}"#, INCOMPLETE),
            (r#"{"Name":"n","Script":"","Interval":"10s"}"#, INCOMPLETE),
            (r#"{"Name":"n","Script":[],"Interval":"10s"}"#, INCOMPLETE),
            (r#"{"Name":"n","DockerContainerID":"c","Interval":"10s"}"#, INCOMPLETE),
            (r#"{"Name":"n","TTL":"10"}"#, "field \"TTL\": time: missing unit in duration 10"),
            (
                r#"{"Name":"n","Interval":true}"#,
                "field \"Interval\": expected a number, found a boolean",
            ),
            (r#"{"Name":"n","Args":"a"}"#, "field \"Args\": expected a list, found a string"),
            (r#"{"Name":"n","Script":[1]}"#, "field \"Script\": expected a string, found a number"),
            (
                r#"{"Name":"n","TLSSkipVerify":"true"}"#,
                "field \"TLSSkipVerify\": expected a boolean, found a string",
            ),
            (
                r#"{"Name":"n","FailuresBeforeCritical":-1}"#,
                "field \"FailuresBeforeCritical\": number -1 is out of range",
            ),
        ] {
            assert_eq!(check(body), Err(expected.to_owned()), "{body}");
        }
    }

    #[test]
    fn services() {
        let web = Service { id: Text::from("web"), name: Text::from("web"), ..Service::default() };
        let ttl_check = |status, notes: &str, seconds| CheckDefinition {
            name: Text::default(),
            status,
            notes: Text::from(notes),
            kind: Some(CheckKind::Ttl(Duration::from_secs(seconds))),
            ..ttl_check()
        };
        for (body, service_expected, checks) in [
            (r#"{"Name":"web"}"#, web.clone(), vec![]),
            (
                r#"{"ID":"w1","Name":"web","Tags":["a",null],"Address":"10.0.0.9","Port":8080.7,"EnableTagOverride":true,"Token":"x","Meta":{"a":"b"}}"#,
                Service {
                    id: Text::from("w1"),
                    tags: Some(vec![Text::from("a"), Text::default()]),
                    address: Text::from("10.0.0.9"),
                    port: 8080,
                    enable_tag_override: true,
                    ..web.clone()
                },
                vec![],
            ),
            // `Checks` comes first. Incomplete checks are ignored, even with an invalid status.
            (
                r#"{"name":"web","check":{"ttl":"3s"},"checks":[{"TTL":"1s","ID":"i","Name":"n","ServiceID":"s","Status":"passing"},{"Status":"nonsense"},null,{"TTL":"2s","Notes":"x"}]}"#,
                web.clone(),
                vec![
                    ttl_check(Some(Status::Passing), "", 1),
                    ttl_check(None, "x", 2),
                    ttl_check(None, "", 3),
                ],
            ),
            (
                r#"{"Name":"web","Checks":null,"Check":null,"enable_tag_override":false}"#,
                web.clone(),
                vec![],
            ),
        ] {
            let expected =
                ServiceDefinition { service: service_expected, checks, token: Text::from("t") };
            assert_eq!(service(body), Ok(expected), "{body}");
        }
        let many = format!(r#"{{"Name":"web","Checks":[{}{{}}]}}"#, "{},".repeat(CHECKS_MAX));
        for (body, expected) in [
            ("{}", "Missing service name"),
            (r#"{"ID":"web"}"#, "Missing service name"),
            (
                r#"{"Name":"web","Check":{"TTL":"1s","Status":"x"}}"#,
                "Status for checks must 'passing', 'warning', 'critical'",
            ),
            (r#"{"Name":"web","Port":"80"}"#, "field \"Port\": expected a number, found a string"),
            (r#"{"Name":"web","Checks":{}}"#, "field \"Checks\": expected a list, found an object"),
            (
                r#"{"Name":"web","Check":{"TTL":"1"}}"#,
                "field \"Check.TTL\": time: missing unit in duration 1",
            ),
            (&many, "field \"Checks\": a service has at most 1000 checks"),
        ] {
            assert_eq!(service(body), Err(expected.to_owned()), "{body}");
        }
    }
}
