//! Prints tokens, policies and roles with the labels of a current Consul, which scripts match.

use std::fmt::Write as _;

use anyhow::Result;
use client::{AclKind, AclObject};
use data_encoding::HEXLOWER;
use serde_json::Value;

use super::expanded;
use super::syntax::Meta;
use crate::console::Console;
use crate::flags::Parsed;
use crate::output::{to_json, wants_json};

/// The result of a command.
pub(super) enum Outcome {
    One(AclKind, AclObject),
    List(AclKind, Vec<AclObject>),
    /// A token with the objects that it links.
    Expanded(AclObject),
    Message(String),
    /// A change, as a sentence and as JSON.
    Done(String, Value),
}

/// Labels of lines. Without its blanks, each is the name of a field.
const LINES: [&str; 12] = [
    "AccessorID",
    "SecretID",
    "ID",
    "Name",
    "Description",
    "Datacenters",
    "Enforce",
    "Local",
    "Auth Method",
    "Create Time",
    "Expiration Time",
    "Legacy",
];
const META_LINES: [&str; 3] = ["Hash", "Create Index", "Modify Index"];
const LISTS: [&str; 5] =
    ["Policies", "Roles", "Service Identities", "Node Identities", "Templated Policies"];

/// The values of `-format` and `-meta`.
pub(super) struct Format {
    is_json: bool,
    shows_meta: bool,
}

impl Format {
    pub(super) fn from_flags(parsed: &Parsed) -> Result<Self> {
        Ok(Self { is_json: wants_json(parsed)?, shows_meta: Meta::read(parsed).meta })
    }

    /// Returns the text to print. Times and hashes are spelled as Consul spells them.
    pub(super) fn render(&self, outcome: &Outcome, console: &Console<'_>) -> String {
        let describe = |kind, object: &AclObject, has_heading| {
            let mut object = object.clone();
            respell(&mut object);
            self.describe(kind, &object, has_heading, console)
        };
        match outcome {
            Outcome::Done(_, json) if self.is_json => to_json(json) + "\n",
            Outcome::Message(text) | Outcome::Done(text, _) => format!("{text}\n"),
            Outcome::One(_, object) | Outcome::Expanded(object) if self.is_json => {
                to_json(object) + "\n"
            }
            Outcome::List(_, objects) if self.is_json => to_json(objects) + "\n",
            Outcome::One(kind, object) => describe(*kind, object, false),
            Outcome::Expanded(token) => {
                let mut own = token.clone();
                own.retain(|field, _| LISTS.iter().all(|label| label.replace(' ', "") != *field));
                describe(AclKind::Token, &own, false) + &expanded::describe(token)
            }
            Outcome::List(kind, objects) => {
                let is_named = *kind != AclKind::Token;
                let blocks = objects.iter().map(|it| describe(*kind, it, is_named));
                blocks.collect::<Vec<_>>().join(if is_named { "" } else { "\n" })
            }
        }
    }

    /// With `has_heading`, the name comes first and the other lines are indented.
    fn describe(
        &self,
        kind: AclKind,
        object: &AclObject,
        has_heading: bool,
        console: &Console<'_>,
    ) -> String {
        let field = |label: &str| object.get(&label.replace(' ', "")).unwrap_or(&Value::Null);
        let width = if kind == AclKind::Token { 18 } else { 14 };
        let mut lines = Vec::new();
        if has_heading {
            lines.push(format!("{}:", plain(field("Name"))));
        }
        for label in LINES.into_iter().chain(META_LINES.into_iter().filter(|_| self.shows_meta)) {
            let is_shown = match label {
                "ID" => kind != AclKind::Token,
                "Name" if has_heading => false,
                "Datacenters" => kind == AclKind::Policy,
                _ => !field(label).is_null(),
            };
            if is_shown {
                lines.push(format!("{:width$}{}", format!("{label}:"), plain(field(label))));
            }
        }
        for label in LISTS {
            if let Some(items) = field(label).as_array() {
                lines.push(format!("{label}:"));
                lines.extend(items.iter().map(|item| format!("   {}", privilege(item))));
            }
        }
        let lines: Vec<_> = lines.iter().map(|line| console.escape(line.trim_end())).collect();
        let mut text = lines.join(if has_heading { "\n   " } else { "\n" }) + "\n";
        if let Some(rules) = field("Rules").as_str().filter(|rules| !rules.is_empty()) {
            let _ = writeln!(text, "Rules:\n{}", rules.trim_end());
        }
        text
    }
}

/// Rewrites times from RFC 3339 to the default format of Go, and the hash from base64 to hexadecimal.
fn respell(object: &mut AclObject) {
    for (field, value) in object {
        let Value::String(text) = value else { continue };
        let respelled = match field.as_str() {
            "CreateTime" | "ExpirationTime" => go_time(text),
            "Hash" => (base64_simd::STANDARD.decode_to_vec(&*text).ok())
                .map(|hash| HEXLOWER.encode(&hash)),
            _ => None,
        };
        if let Some(respelled) = respelled {
            *text = respelled;
        }
    }
}

fn go_time(rfc3339: &str) -> Option<String> {
    let (date, time) = rfc3339.split_once('T')?;
    let (time, zone) = time.split_at(time.find(['Z', '+', '-'])?);
    Some(match zone.replace(':', "").as_str() {
        "Z" => format!("{date} {time} +0000 UTC"),
        // Go repeats the offset of a zone without a name.
        offset => format!("{date} {time} {offset} {offset}"),
    })
}

pub(super) fn privilege(item: &Value) -> String {
    let text = |field: &str| plain(&item[field]);
    let scope = item.get("Datacenters").map_or("all".to_owned(), plain);
    if item.get("ServiceName").is_some() {
        format!("{} (Datacenters: {scope})", text("ServiceName"))
    } else if item.get("NodeName").is_some() {
        format!("{} (Datacenter: {})", text("NodeName"), text("Datacenter"))
    } else if item.get("TemplateName").is_some() {
        let name = template_variable(item);
        format!("{} {name} (Datacenters: {scope})", text("TemplateName"))
    } else {
        format!("{} - {}", text("ID"), text("Name"))
    }
}

/// Returns the variable of a templated policy. HashiCorp's agents write its name in lower case.
pub(super) fn template_variable(policy: &Value) -> String {
    let variables = &policy["TemplateVariables"];
    plain(variables.get("name").unwrap_or(&variables["Name"]))
}

pub(super) fn plain(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(plain).collect::<Vec<_>>().join(", "),
        Value::Bool(_) | Value::Number(_) | Value::Object(_) => value.to_string(),
    }
}
