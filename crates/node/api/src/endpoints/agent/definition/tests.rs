use std::time::Duration;

use agent::definition::{CheckKind, Status, Timing, TlsOptions};
use http_server::ResponseBody;

use super::*;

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
        r#"{"ID":"i","Name":"n","Notes":"for people","ServiceID":"web-1","Status":"warning","DockerContainerID":"c","Shell":"/bin/bash","Script":"true","Interval":"10s","Timeout":"1s","DeregisterCriticalServiceAfter":"90m","SuccessBeforePassing":3,"FailuresBeforeCritical":2,"Token":"ignored","More":[]}"#,
        r#"{"id":"i","NAME":"n","notes":"for people","service_id":"web-1","status":"warning","docker_container_id":"c","shell":"/bin/bash","script":"true","interval":10000000000,"timeout":1e9,"deregister_critical_service_after":5400000000000,"success_before_passing":3.9,"failures_before_critical":2}"#,
    ] {
        assert_eq!(check(body), Ok(full.clone()), "{body}");
    }
}

/// These fields change the result of a check in later releases. Ignoring them could show a failed service as healthy.
#[test]
fn unusable_fields_of_later_releases_are_refused_by_name() {
    for (fields, error) in [
        (r#""OSService":"web.service","Interval":"1s""#, &*unsupported_field_error("OSService")),
        (r#""GRPC":"a:1""#, "a check with GRPC needs an Interval"),
        (r#""TTL":"1s","UDP":"a:1""#, "a check cannot have both UDP and TTL; define two checks"),
        (
            r#""HTTP":"u","TCP":"a:1","Interval":"1s""#,
            "a check cannot have both HTTP and TCP; define two checks",
        ),
        (r#""TTL":"1s","HTTP":"u""#, "a check cannot have both TTL and HTTP; define two checks"),
        (r#""HTTP":"u","Method":"A B""#, r#"Method "A B" is not an HTTP method"#),
        (
            r#""HTTP":"u","Header":{"A":["\n"]}"#,
            r#"Header "A" has an invalid character in its value"#,
        ),
    ] {
        let error = error.to_owned();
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
    let list =
        |arguments: &[&str]| Script::Args(arguments.iter().map(|&word| word.to_owned()).collect());
    let run = |script| CheckKind::Script { script, timing: timing(10, 0) };
    for (fields, expected) in [
        (r#""TTL":"10s""#, CheckKind::Ttl(Duration::from_secs(10))),
        (
            r#""HTTP":"http://a/","Interval":"10s","Timeout":"2s","TLSSkipVerify":true"#,
            CheckKind::Http {
                url: "http://a/".to_owned(),
                request: Box::default(),
                tls: TlsOptions { skip_verify: true, ..TlsOptions::default() },
                timing: timing(10, 2),
            },
        ),
        (
            r#""http":"http://a/","interval":"10s","tls_skip_verify":null"#,
            CheckKind::Http {
                url: "http://a/".to_owned(),
                request: Box::default(),
                tls: TlsOptions::default(),
                timing: timing(10, 0),
            },
        ),
        (
            r#""TCP":"a:1","Interval":"10s""#,
            CheckKind::Tcp { address: "a:1".to_owned(), tls: None, timing: timing(10, 0) },
        ),
        (r#""Script":"a b","Interval":"10s""#, run(line("a b"))),
        (
            r#""Script":"a","HTTP":"","IntervalDuration":10000000000,"Interval":"0s""#,
            run(line("a")),
        ),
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
    const INCOMPLETE: &str = "Must provide TTL or Script/DockerContainerID/HTTP/TCP and Interval";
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
                meta: [("a".into(), "b".into())].into(),
                ..web.clone()
            },
            vec![],
        ),
        // `Checks` comes first. Empty checks are ignored.
        (
            r#"{"name":"web","check":{"ttl":"3s"},"checks":[{"TTL":"1s","ID":"i","Name":"n","ServiceID":"s","Status":"passing"},{},null,{"TTL":"2s","Notes":"x"}]}"#,
            web.clone(),
            vec![
                CheckDefinition { name: "n".into(), ..ttl_check(Some(Status::Passing), "", 1) },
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

#[test]
fn later_fields_in_both_spellings() {
    let body = r#"{"Check_ID":"c","Failures_Before_Warning":2,"Output_Max_Size":9,"Method":"PUT","Body":"b",
        "Header":{"A":["x","y"]},"Disable_Redirects":true,"TLS_Server_Name":"n","TCP_Use_TLS":true,"UDP":"u",
        "GRPC":"g","GRPC_Use_TLS":true,"H2PING":"h","H2Ping_Use_TLS":false,"Alias_Node":"an","Alias_Service":"as",
        "ExpectedStatuses":[401,"200-299"],"Expected_Text":"up"}"#;
    let header = [("A".into(), vec!["x".into(), "y".into()])].into();
    let expected = KindFields {
        method: "PUT".into(),
        header,
        body: "b".into(),
        disable_redirects: true,
        expected_statuses: agent::definition::Statuses(vec!["401".into(), "200-299".into()]),
        expected_text: "up".into(),
        tls_server_name: "n".into(),
        tcp_use_tls: true,
        udp: "u".into(),
        grpc: "g".into(),
        grpc_use_tls: true,
        h2ping: "h".into(),
        h2ping_use_tls: Some(false),
        alias_node: "an".into(),
        alias_service: "as".into(),
        ..KindFields::default()
    };
    for body in [body.to_owned(), body.replace('_', "")] {
        let CheckFields { common: check, kind } =
            decode(body.as_bytes(), read_check).unwrap().fields;
        assert_eq!(kind, expected, "{body}");
        assert_eq!(check.check_id, "c");
        assert_eq!((check.failures_before_warning, check.output_max_size), (2, 9));
    }
}

#[test]
fn incomplete_checks_of_a_service_are_refused_unless_empty() {
    for (check, missing) in [
        (r#"{"HTTP":"http://a/"}"#, Some("Interval")),
        (r#"{"TCP":"a:1","Interval":"0s"}"#, Some("Interval")),
        (r#"{"Args":["true"]}"#, Some("Interval")),
        (r#"{"Interval":"1s"}"#, Some("TTL")),
        (r#"{"Name":"alive"}"#, Some("TTL")),
        (r#"{"HTTP":"","Args":[],"Header":{},"TTL":null,"H2PingUseTLS":false}"#, None),
        ("{}", None),
        ("null", None),
    ] {
        for checks in [format!(r#"],"Check":{check}"#), format!(",{check}]")] {
            let body = format!(r#"{{"Name":"n","Checks":[{{"TTL":"1s"}}{checks}}}"#);
            let count = service(&body).map(|it| it.checks.len());
            match missing {
                None => assert_eq!(count, Ok(1), "{body}"),
                Some(field) => {
                    let error = count.unwrap_err();
                    assert!(error.starts_with(&format!("Invalid check: {field} must")), "{error}");
                }
            }
        }
    }
}
