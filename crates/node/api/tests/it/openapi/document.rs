//! The generator of the OpenAPI 3.1 document.

use http_server::StatusCode;
use serde_json::{Map, Value, json};

use super::own;
use super::schema::{self, of_type, reference};
use super::source::{self, ADDITION, Endpoint, Parameter, split};

pub(super) fn generate() -> Value {
    let mut document: Value = serde_json::from_str(&source::read("openapi/base.json")).unwrap();
    for (line, _) in source::blocks("openapi/parameters.txt") {
        let shared = Parameter::parse(&line);
        document["components"]["parameters"][&shared.name] = query_parameter(&shared);
    }
    for endpoint in source::endpoints() {
        let operation = operation(&endpoint, &document["components"]);
        document["paths"][&endpoint.path][endpoint.method.to_lowercase()] = operation;
    }
    // Objects that are only extended would become unused classes of a client.
    let mut objects = schema::objects();
    for (name, object) in own::objects() {
        assert!(objects.insert(name.clone(), object).is_none(), "{name} is defined twice");
    }
    let text = json!([document, objects]).to_string();
    objects.retain(|name, _| text.contains(&format!("/schemas/{name}\"")));
    document["components"]["schemas"] = objects.into();
    document
}

/// Formats the document with a line for each operation and component, so that a diff shows which have changed.
pub(super) fn render(value: &Value, depth: usize) -> String {
    let Some(fields) = value.as_object().filter(|_| depth < 3) else { return value.to_string() };
    let indent = "  ".repeat(depth);
    let lines: Vec<String> = fields
        .iter()
        .map(|(name, value)| format!("{indent}  {}: {}", json!(name), render(value, depth + 1)))
        .collect();
    format!("{{\n{}\n{indent}}}", lines.join(",\n"))
}

fn operation(endpoint: &Endpoint, components: &Value) -> Value {
    let all = |kind: &str| -> Value {
        let names = components[kind].as_object().unwrap().keys();
        names.map(|name| (name.clone(), reference(kind, name))).collect::<Map<_, _>>().into()
    };
    let mut operation = json!({
        "operationId": endpoint.id,
        "tags": [endpoint.section.replace('/', "-")],
        "summary": without_links(&endpoint.summary),
        "parameters": parameters(endpoint),
        "responses": all("responses"),
    });
    if let Some((body, is_required)) = &endpoint.body {
        let content = Map::from_iter(content(body));
        operation["requestBody"] = json!({"required": is_required, "content": content});
    }
    for (status, bodies) in &endpoint.responses {
        operation["responses"][status.to_string()] = response(*status, bodies);
    }
    if endpoint.read_options.contains(&"index") {
        operation["responses"]["200"]["headers"] = all("headers");
    }
    if !endpoint.rejections.is_empty() {
        operation["x-rejections"] = json!(endpoint.rejections);
    }
    if !endpoint.other_methods().is_empty() {
        operation["x-other-methods"] = json!(endpoint.other_methods());
    }
    operation
}

fn parameters(endpoint: &Endpoint) -> Vec<Value> {
    let in_path = endpoint.path.split('{').skip(1).map(|rest| {
        let (name, _) = split(rest, "}");
        json!({"name": name, "in": "path", "required": true, "schema": of_type("string")})
    });
    let general = endpoint.read_options.iter().chain(&["dc", "pretty"]);
    in_path
        .chain(endpoint.parameters.iter().map(query_parameter))
        .chain(general.map(|name| reference("parameters", name)))
        .collect()
}

fn query_parameter(parameter: &Parameter) -> Value {
    let Parameter { name, kind, meaning, is_required, .. } = parameter;
    if kind.is_empty() {
        return reference("parameters", name);
    }
    let mut value =
        json!({"name": name, "in": "query", "required": is_required, "schema": of_type(kind)});
    if !meaning.is_empty() {
        value["description"] = without_links(meaning).into();
    }
    value
}

fn response(status: u16, bodies: &[String]) -> Value {
    let reason = StatusCode::from_u16(status).unwrap().canonical_reason();
    let mut response = json!({"description": reason});
    // OpenAPI has no optional response body: a generated client would fail to decode the empty one.
    let is_optional = bodies.iter().any(|body| body == "empty");
    let field = if is_optional { "x-optional-content" } else { "content" };
    for (media_type, content) in bodies.iter().filter_map(|body| content(body)) {
        response[field][media_type] = content;
    }
    response
}

/// The media type of a body, and its description.
fn content(body: &str) -> Option<(String, Value)> {
    let binary = json!({"type": "string", "format": "binary"});
    let (media_type, schema) = match body {
        "empty" => return None,
        "text" => ("text/plain", of_type("string")),
        "bytes" => ("application/octet-stream", binary),
        "gzip" => ("application/x-gzip", binary),
        kind => ("application/json", of_type(kind)),
    };
    Some((media_type.to_owned(), json!({"schema": schema})))
}

/// Removes the links and marks that have a meaning only in the manual.
fn without_links(markdown: &str) -> String {
    let mut text = markdown.replace(ADDITION, "");
    while let Some((before, after)) = text.split_once("](") {
        let (before, label) = before.rsplit_once('[').unwrap();
        text = format!("{before}{label}{}", split(after, ")").1);
    }
    text
}
