//! Applies the flags of `create` and `update` to a token, policy or role.

use std::path::Path;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use client::{AclKind, AclObject};
use serde_json::{Value, json};

use super::lookup::Lookup;
use super::{is_on, values};
use crate::command::kv::read_data;
use crate::console::Console;
use crate::flags::Parsed;

/// The largest file that is read. Servers have a lower limit.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Flags whose value becomes a field.
const TEXTS: [(&str, &str); 5] = [
    ("name", "Name"),
    ("description", "Description"),
    ("accessor", "AccessorID"),
    ("secret", "SecretID"),
    ("expires-ttl", "ExpirationTTL"),
];

/// Lists of privileges: the field, the flags that set it, and the former switch that makes them append.
const LISTS: [(&str, &[&str], &str); 4] = [
    ("Policies", &["policy-name", "policy-id"], "merge-policies"),
    ("Roles", &["role-name", "role-id"], "merge-roles"),
    ("ServiceIdentities", &["service-identity"], "merge-service-identities"),
    ("NodeIdentities", &["node-identity"], "merge-node-identities"),
];

/// Returns the object with the changes of the flags.
pub(super) async fn apply(
    kind: AclKind,
    mut object: AclObject,
    parsed: &Parsed,
    lookup: &Lookup<'_>,
    console: &mut Console<'_>,
) -> Result<AclObject> {
    if is_on(parsed, "no-merge") {
        object.retain(|field, _| field == "Name");
    }
    for (flag, field) in TEXTS.into_iter().filter(|(flag, _)| parsed.given(flag)) {
        object.insert(field.into(), parsed.text(flag).into());
    }
    if parsed.given("rules") {
        object.insert("Rules".into(), read_rules(parsed.text("rules"), console)?.into());
    }
    if parsed.given("valid-datacenter") {
        object.insert("Datacenters".into(), values(parsed, "valid-datacenter").into());
    }
    if parsed.given("enforce") {
        object.insert("Enforce".into(), parsed.switch("enforce").into());
    }
    if is_on(parsed, "local") {
        object.insert("Local".into(), true.into());
    }
    for (field, flags, merge) in LISTS {
        let replaces = kind == AclKind::Token && !is_on(parsed, merge);
        if replaces && let Some(flag) = flags.iter().find(|flag| parsed.given(flag)) {
            let appends = flags.iter().any(|flag| parsed.given(&format!("append-{flag}")));
            ensure!(!appends, "-{flag} replaces {field}, so it can't be combined with appending");
            object.remove(field);
        }
        for (flag, value) in parsed.given_flags() {
            let flag = flag.trim_start_matches("append-");
            if flags.contains(&flag) {
                append(&mut object, field, privilege(flag, value, lookup).await?);
            }
        }
    }
    Ok(object)
}

/// Rejects a new object that lacks a required flag.
pub(super) fn check_new(kind: AclKind, object: &AclObject) -> Result<()> {
    if kind == AclKind::Token {
        let has_privileges = LISTS.iter().any(|(field, ..)| object.contains_key(*field));
        ensure!(has_privileges, "at least one policy, role or identity is required");
    } else {
        ensure!(object.contains_key("Name"), "-name is required");
    }
    Ok(())
}

/// Reads the value of `-rules`: the rules, `@FILE` or `-`.
fn read_rules(value: &str, console: &mut Console<'_>) -> Result<String> {
    let is_bare_path = value != "-" && !value.starts_with('@') && Path::new(value).is_file();
    ensure!(!is_bare_path, "{value} is a file; write -rules=@{value} to read it");
    let bytes = read_data(value, FILE_BYTES_MAX, console)
        .map_err(|error| anyhow!("{}", error.trim_start_matches("Error! ")))?;
    let text = wire::text::decode(&bytes).with_context(|| format!("reading {value}"))?;
    Ok(wire::text::with_line_feeds(&text))
}

async fn privilege(flag: &str, value: &str, lookup: &Lookup<'_>) -> Result<Value> {
    Ok(match (flag, value.split_once(':')) {
        ("policy-id", _) => json!({"ID": lookup.complete_id(AclKind::Policy, value).await?}),
        ("role-id", _) => json!({"ID": lookup.complete_id(AclKind::Role, value).await?}),
        ("service-identity", None) => json!({"ServiceName": value}),
        ("service-identity", Some((name, datacenters))) => {
            json!({"ServiceName": name, "Datacenters": datacenters.split(',').collect::<Vec<_>>()})
        }
        ("node-identity", Some((name, datacenter))) => {
            json!({"NodeName": name, "Datacenter": datacenter})
        }
        ("node-identity", None) => bail!("invalid node identity {value:?}: expected NAME:DC"),
        _ => json!({"Name": value}),
    })
}

/// Adds an element to a list, in place of one for the same policy, role, service or node.
fn append(object: &mut AclObject, field: &str, new: Value) {
    let mut list = object.get(field).and_then(Value::as_array).cloned().unwrap_or_default();
    let key = ["ID", "Name", "ServiceName"].into_iter().find(|key| !new[key].is_null());
    list.retain(|old| key.map_or(*old != new, |key| old[key] != new[key]));
    list.push(new);
    object.insert(field.into(), list.into());
}
