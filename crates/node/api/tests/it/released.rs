//! Tests that no released endpoint, parameter, header or JSON field disappears.
//!
//! The fields of responses come from the transcripts. A field that the code writes must therefore occur in a transcript.
//! The fields and parameters of requests come from the source code, and from the types of `bodies`.

use std::collections::BTreeSet;
use std::path::Path;

use agent::definition::{CheckFields, ServiceFields};
use serde_json::Value;
use testkit::released;

use crate::agent_services::TestAgent;
use crate::openapi::own;

#[test]
fn no_endpoint_is_gone() {
    let endpoints = api::endpoints().map(|(method, path)| format!("{method} {path}"));
    released::assert_released("endpoints", endpoints);
}

/// The entry of the route table for a request.
pub(crate) fn route(method: &str, path: &str) -> Option<(&'static str, &'static str)> {
    api::endpoints().find(|(verb, known)| {
        let is_its_path = path == *known || (known.ends_with('/') && path.starts_with(known));
        is_its_path && (*verb == "ANY" || *verb == method)
    })
}

/// The endpoint for a request, as method and path of its route.
fn endpoint(method: &str, target: &str) -> Option<String> {
    let path = target.split('?').next().unwrap_or_default();
    let (verb, known) = route(method, path)?;
    // Executing or explaining a prepared query has another response than reading it.
    let suffix = ["/execute", "/explain"].into_iter().find(|end| path.ends_with(end));
    Some(match suffix {
        Some(suffix) if known == "/v1/query/" => format!("{verb} {known}<id>{suffix}"),
        _ => format!("{verb} {known}"),
    })
}

/// Adds the paths of all fields. The keys of maps, such as the ids of services, become `*`.
fn add_fields(value: &Value, before: &str, into: &mut BTreeSet<String>) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                let is_field = name.starts_with(|first: char| first.is_ascii_uppercase());
                let path = format!("{before}{}", if is_field { name } else { "*" });
                add_fields(value, &format!("{path}."), into);
                if is_field {
                    into.insert(path);
                }
            }
        }
        Value::Array(values) => {
            for value in values {
                add_fields(value, before, into);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Adds the fields of all responses in a transcript.
fn transcript(script: &str, into: &mut BTreeSet<String>) {
    for block in script.split("\n\n") {
        let mut lines = block.lines();
        let Some(request) = lines.find_map(|line| line.strip_prefix("> ")) else {
            continue;
        };
        let (method, target) = request.split_once(' ').unwrap();
        let body: Vec<&str> = lines.filter_map(|line| line.strip_prefix("< | ")).collect();
        if let Some(endpoint) = endpoint(method, target)
            && let Ok(response) = serde_json::from_str(&body.join("\n"))
        {
            add_fields(&response, &format!("{endpoint} "), into);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn no_field_of_an_answer_is_gone() {
    let mut fields = BTreeSet::new();
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/scripts");
    for entry in std::fs::read_dir(directory).unwrap() {
        let script = std::fs::read_to_string(entry.unwrap().path()).unwrap();
        transcript(&script, &mut fields);
    }
    // The agent of the transcripts has no services and checks.
    let node = TestAgent::new().await;
    let service = r#"{"Name":"web","Check":{"TTL":"15s"}}"#;
    node.put("service/register", service).await;
    for path in ["services", "checks"] {
        let before = format!("ANY /v1/agent/{path} ");
        add_fields(&node.get(path).await, &before, &mut fields);
    }
    let report = TestAgent::report_of_denied_reload().await;
    assert_eq!(report["Unregistered"][0]["ID"], "web", "{report}");
    add_fields(&report, "PUT /v1/agent/reload ", &mut fields);

    let shown: BTreeSet<&str> =
        fields.iter().filter_map(|field| field.rsplit([' ', '.']).next()).collect();
    for (file, code) in released::code("api") {
        let calls = [".field(", ".object("].into_iter().flat_map(|call| code.split(call).skip(1));
        let names = calls.filter_map(quoted).chain(table_keys(&code, "Encode", "write(omit)"));
        // Names in lower case are fields of log messages, or keys of maps.
        for name in names.filter(|name| name.starts_with(|first: char| first.is_ascii_uppercase()))
        {
            assert!(shown.contains(name), "{file} writes {name}, which no transcript shows");
        }
    }
    for name in own::responses().iter().flat_map(own::field_names) {
        assert!(shown.contains(name.as_str()), "`bodies` has {name}, which no transcript shows");
    }
    released::assert_released("answers", fields);
}

/// The string literal at the beginning of the text, if there is one.
fn quoted(text: &str) -> Option<&str> {
    let text = text.trim_start().strip_prefix('"')?;
    text.split('"').next()
}

/// The keys of the tables whose head names this direction, without the rows that exclude themselves from it.
fn table_keys<'a>(code: &'a str, direction: &str, exclusion: &str) -> Vec<&'a str> {
    let mut keys = Vec::new();
    for table in code.split("\ntable!(").skip(1) {
        let mut lines = table.lines().take_while(|line| *line != "});");
        let (traits, _) = lines.next().unwrap().split_once(" for ").unwrap();
        if traits.contains(direction) {
            let rows = lines.filter(|row| !row.contains(exclusion));
            keys.extend(rows.filter_map(|row| quoted(row.split_once(" = ")?.1)));
        }
    }
    keys
}

/// The first word of each line in the lists: the module that had the name when it was released.
fn subject(file: &str) -> &str {
    let path = file.trim_end_matches(".rs").trim_start_matches("endpoints/");
    match path.split('/').collect::<Vec<_>>()[..] {
        ["agent", "force_leave"] => "agent",
        ["agent", "health"] => "agent_health",
        ["agent", "metrics"] => "agent_metrics",
        ["agent", "profile"] => "agent_profile",
        ["agent", "services"] => "agent_services",
        ["call", "blocking"] | ["path"] => "routes",
        ["call", "datacenter"] => "catalog",
        ["router", "bearer"] => "options",
        ["agent" | "call" | "operator" | "router", module, ..] | [module, ..] => module,
        [] => "",
    }
}

/// The fields that the decoders match. They are in lower case, since their case doesn't matter.
pub(crate) fn request_fields() -> BTreeSet<String> {
    let (mut service, mut check) = (ServiceFields::default(), CheckFields::default());
    let keys = service.slots().chain(check.slots()).flat_map(|(field, _)| field.keys);
    let keys = keys.flat_map(|key| [(*key).to_owned(), key.replace('_', "")]);
    let mut fields: BTreeSet<_> = keys.map(|key| format!("definition {key}")).collect();
    for body in own::requests() {
        for name in own::field_names(&body) {
            fields.insert(format!("{} {}", body.subject, name.to_lowercase()));
        }
    }
    for (file, code) in released::code("api") {
        for key in table_keys(&code, "Decode", "read(ignore)") {
            fields.insert(format!("{} {}", subject(&file), key.to_lowercase()));
        }
        for text in code.split("b\"").skip(1) {
            let Some((name, after)) = text.split_once('"') else {
                continue;
            };
            let is_matched =
                after.trim_start().starts_with("=>") || after.trim_start().starts_with('|');
            let is_name =
                |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
            // Single letters and these words are values, not field names.
            let is_value = name.len() < 2 || ["true", "false", "null"].contains(&name);
            if is_matched && !is_value && name.bytes().all(is_name) {
                fields.insert(format!("{} {name}", subject(&file)));
            }
        }
        // Such a decoder takes the released spellings without naming them.
        if code.contains("object_without_underscores") {
            for name in ["socket_path", "tagged_addresses"] {
                if code.contains(&format!("b\"{}\"", name.replace('_', ""))) {
                    fields.insert(format!("{} {name}", subject(&file)));
                }
            }
        }
    }
    fields
}

#[test]
fn no_field_of_a_request_is_gone() {
    let mut fields = request_fields();
    assert!(fields.contains("session lockdelay"), "{fields:?}");
    // The store matches this value of `near`. It keeps the subject under which it was released.
    fields.insert(format!("unsupported {}", model::THIS_CLIENT));
    released::assert_released("requests", fields);
}

/// The parameters (`?name`) and headers (`Name:`) in the source code.
pub(crate) fn parameters_and_headers() -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for (file, code) in released::code("api") {
        for call in
            [".get(", ".has(", ".is_on(", ".non_empty(", ".all(", "text_or(", "parse_number(&call,"]
        {
            for name in code.split(call).skip(1).filter_map(quoted) {
                names.insert(format!("{} ?{name}", subject(&file)));
            }
        }
        for call in ["header(", "with_header(", "set_header("] {
            for name in code.split(call).skip(1).filter_map(quoted) {
                names.insert(format!("{} {name}:", subject(&file)));
            }
        }
    }
    names
}

#[test]
fn no_parameter_or_header_is_gone() {
    let names = parameters_and_headers();
    for name in ["options ?dc", "kv ?cas", "call X-Consul-Index:"] {
        assert!(names.contains(name), "{name}: {names:?}");
    }
    released::assert_released("parameters", names);
}
