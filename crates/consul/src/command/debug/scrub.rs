//! Removes from documents, metrics and logs what `snapshot redact` removes from the state.

use std::collections::BTreeMap;

use serde_json::Value;

const HIDDEN: &str = "<hidden>";

/// Fields in which every string is hidden.
const SECRET_FIELDS: [&str; 5] =
    ["Meta", "Output", "Notes", "Definition", "HTTPAPIResponseHeaders"];

/// Texts after which a log line has a handler's command and output, a reason for maintenance, or a tag.
const LOG_MARKERS: [&str; 3] = ["watch handler ", " is on: ", ": tag "];

const UUID_LENGTH: usize = 36;

/// Hides the secret fields, and the values of tags such as `name=value`.
pub(super) fn json(value: &mut Value) {
    visit(value, "", false);
}

fn visit(value: &mut Value, field: &str, is_secret: bool) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                visit(value, name, is_secret || SECRET_FIELDS.contains(&name.as_str()));
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| visit(item, field, is_secret)),
        Value::String(text) if is_secret && !text.is_empty() => HIDDEN.clone_into(text),
        Value::String(text) if field.ends_with("Tags") => hide_after(text, "="),
        _ => {}
    }
}

fn hide_after(text: &mut String, marker: &str) {
    if let Some(start) = text.find(marker) {
        text.replace_range(start + marker.len().., HIDDEN);
    }
}

/// Drops the series of tags that have a value.
pub(super) fn metrics(text: &str) -> String {
    let has_value =
        |line: &str| line.split_once("tag=\"").is_some_and(|(_, tag)| tag.contains('='));
    text.split_inclusive('\n').filter(|line| !has_value(line)).collect()
}

/// Removes secrets from free text.
pub(super) struct Scrubber {
    /// The command's own token, which need not be a UUID.
    token: String,
    /// Any UUID may be a token. Each gets a number, so that it can still be followed through the log.
    uuids: BTreeMap<model::Uuid, usize>,
}

impl Scrubber {
    pub(super) fn new(token: String) -> Self {
        Self { token, uuids: BTreeMap::new() }
    }

    /// Drops an incomplete last line, in which a secret might not be recognized.
    pub(super) fn log(&mut self, text: &str) -> String {
        let lines = text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
        lines.map(|line| self.line(line) + "\n").collect()
    }

    pub(super) fn line(&mut self, line: &str) -> String {
        let mut line = line.to_owned();
        for marker in LOG_MARKERS {
            hide_after(&mut line, marker);
        }
        // A DNS name may contain a tag.
        if line.contains("request for {") {
            hide_after(&mut line, "=");
        }
        line = line.split(' ').map(url_origin).collect::<Vec<_>>().join(" ");
        if !self.token.is_empty() {
            line = line.replace(&self.token, HIDDEN);
        }
        self.number_uuids(&line)
    }

    fn number_uuids(&mut self, line: &str) -> String {
        let (mut out, mut copied) = (String::new(), 0);
        // The first hyphen of a UUID follows 8 digits.
        for start in line.match_indices('-').filter_map(|(at, _)| at.checked_sub(8)) {
            let candidate = line.get(start..start + UUID_LENGTH).filter(|_| start >= copied);
            if let Some(uuid) = candidate.and_then(|text| text.parse().ok()) {
                let next = self.uuids.len() + 1;
                let number = self.uuids.entry(uuid).or_insert(next);
                out += &format!("{}<uuid-{number}>", &line[copied..start]);
                copied = start + UUID_LENGTH;
            }
        }
        out + &line[copied..]
    }
}

/// Reduces a URL to its scheme and host; webhooks have secrets in their paths too. Other words stay.
fn url_origin(word: &str) -> String {
    let Some((scheme, rest)) = word.split_once("://") else { return word.to_owned() };
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    format!("{scheme}://{}", authority.rsplit('@').next().unwrap_or_default())
}
