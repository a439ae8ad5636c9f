//! Checks the responses in the transcripts against the document.

use std::path::PathBuf;

use serde_json::Value;

use super::document;
use super::schema::{resolve, validate};
use super::source::{self, Endpoint, split};

/// A request of a transcript, with its response.
pub(super) struct Exchange<'a> {
    method: &'a str,
    pub(super) path: &'a str,
    pub(super) status: u16,
    pub(super) media_type: Option<&'a str>,
    pub(super) body: String,
    /// Whether the transcript prepares a response of the cluster or agent, which may be any failure.
    is_prepared: bool,
}

impl<'a> Exchange<'a> {
    pub(super) fn parse(block: &'a str) -> Option<Self> {
        let lines =
            |prefix: &'static str| block.lines().filter_map(move |line| line.strip_prefix(prefix));
        let (method, target) = split(lines("> ").next()?, " ");
        Some(Self {
            method,
            path: split(target, "?").0,
            status: lines("< ").find_map(|line| line.parse().ok())?,
            media_type: lines("< Content-Type: ").next().map(|value| split(value, ";").0),
            body: Vec::from_iter(lines("< | ")).join("\n"),
            is_prepared: lines("given ").next().is_some(),
        })
    }

    /// Returns the endpoint with the longest path that matches the request.
    pub(super) fn endpoint<'e>(&self, endpoints: &'e [Endpoint]) -> Option<&'e Endpoint> {
        let matches = endpoints.iter().filter(|endpoint| self.match_length(endpoint).is_some());
        matches.max_by_key(|endpoint| self.match_length(endpoint))
    }

    /// The length of the literal parts of the endpoint's path, if this request matches it.
    fn match_length(&self, endpoint: &Endpoint) -> Option<usize> {
        let (prefix, rest) = split(&endpoint.path, "{");
        let (parameter, suffix) = split(rest, "}");
        let value = self.path.strip_prefix(prefix)?.strip_suffix(suffix)?;
        let is_match = (value.is_empty() || !parameter.is_empty())
            && (endpoint.method == self.method || endpoint.other_methods().contains(&self.method));
        is_match.then_some(prefix.len() + suffix.len())
    }

    fn check(&self, document: &Value, endpoint: &Endpoint) -> Result<(), String> {
        let is_rejection = endpoint.rejections.iter().any(|text| self.body.contains(text));
        // These belong to no operation. The empty body answers a query string that can't be decoded.
        let is_general = ["", "the agent is shutting down"].contains(&self.body.as_str());
        if self.status == 500 && !self.is_prepared && !is_general && !is_rejection {
            return Err(format!("openapi/rejections.txt lacks {:?}", self.body));
        }
        let responses =
            &document["paths"][&endpoint.path][endpoint.method.to_lowercase()]["responses"];
        let range = responses.get(format!("{}XX", self.status / 100));
        let response = responses.get(self.status.to_string()).or(range);
        let response = resolve(document, response.ok_or("the status is not described")?);
        // The HTTP server, which transcripts don't pass, adds this type.
        let default = (!self.body.is_empty()).then_some("text/plain");
        let Some(media_type) = self.media_type.or(default) else {
            // Text and bytes can be empty; JSON can't.
            let content = response["content"].as_object();
            let may_be_empty =
                content.is_none_or(|it| it.keys().any(|it| it != "application/json"));
            return if may_be_empty { Ok(()) } else { Err("the body is missing".to_owned()) };
        };
        let content = response.get("content").unwrap_or(&response["x-optional-content"]);
        let content = content.get(media_type).ok_or("the media type is not described")?;
        if media_type != "application/json" {
            return Ok(());
        }
        let body: Value = serde_json::from_str(&self.body).map_err(|error| error.to_string())?;
        validate(document, &content["schema"], &body)
    }
}

/// Returns the path and the text of each transcript.
pub(super) fn scripts() -> Vec<(PathBuf, String)> {
    let mut scripts = Vec::new();
    for entry in std::fs::read_dir(source::path("tests/it/scripts")).unwrap() {
        let file = entry.unwrap().path();
        let script = std::fs::read_to_string(&file).unwrap();
        scripts.push((file, script));
    }
    scripts
}

#[test]
fn the_document_allows_every_response() {
    let (document, endpoints) = (document::generate(), source::endpoints());
    let (mut checked, mut errors) = (0, Vec::new());
    for (file, script) in scripts() {
        for exchange in script.split("\n\n").filter_map(Exchange::parse) {
            let Exchange { method, path, status, .. } = exchange;
            // The router answers it for all endpoints.
            if method == "OPTIONS" {
                continue;
            }
            let result = match exchange.endpoint(&endpoints) {
                Some(endpoint) => exchange.check(&document, endpoint),
                // The router refuses or redirects the request.
                None if status >= 300 || path == "/" => continue,
                None => Err("no endpoint matches".to_owned()),
            };
            checked += 1;
            if let Err(error) = result {
                errors.push(format!("{}: {method} {path}: {status}: {error}", file.display()));
            }
        }
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
    assert!(checked > 400, "only {checked} responses were found");
}
