//! Replication of keys from other datacenters.

use model::{KvSource, Text};
use serde_json::Value;
use specs::KvReplication;

use super::node::{InvalidDatacenter, datacenter_name};
use crate::keys;
use crate::location::Problem;

const KEY: &str = keys::known("kv_replication");

const FIELDS: [&str; 5] = ["source_datacenter", "prefix", "target_prefix", "exclude", "token"];

/// The most replications, and the most exclusions of one.
const LIST_MAX: usize = 256;

/// Why an element is not a valid replication.
#[derive(Debug, thiserror::Error)]
enum Invalid {
    #[error("more than {LIST_MAX} entries; use shorter prefixes")]
    TooMany,
    #[error("unknown field {:?}; expected {}", .0, FIELDS.join(", "))]
    UnknownField(String),
    #[error("{0} must be a string")]
    NotAString(&'static str),
    #[error("source_datacenter is missing")]
    NoSource,
    #[error(transparent)]
    Source(#[from] InvalidDatacenter),
    #[error("source_datacenter is this datacenter, {0}; set it on the target's servers")]
    OwnDatacenter(String),
    #[error("prefix is missing; use \"\" for all keys")]
    NoPrefix,
    #[error("{0} must not begin with a slash")]
    LeadingSlash(&'static str),
    #[error("the target prefixes {0:?} and {1:?} overlap; a key can have only one source")]
    Overlap(String, String),
    #[error("exclude must be a list of at most {LIST_MAX} strings")]
    Exclusions,
    #[error("exclude has {0}; expected a longer prefix that begins with {1:?}")]
    Exclusion(Value, String),
}

/// Decodes the replications of an agent in `datacenter`.
pub(super) fn read(
    list: &[Value],
    datacenter: &str,
    is_server: bool,
) -> Result<Vec<KvReplication>, Problem> {
    if !list.is_empty() && !is_server {
        return Err(Problem::of(KEY, "kv_replication is run by servers; set it on those instead"));
    }
    let mut all = Vec::new();
    for value in list {
        let replication = decode(value, datacenter, &all)
            .map_err(|error| Problem::from(format!("{KEY}: {error}")).in_element(KEY, value))?;
        all.push(replication);
    }
    Ok(all)
}

fn decode(value: &Value, own: &str, earlier: &[KvReplication]) -> Result<KvReplication, Invalid> {
    if earlier.len() >= LIST_MAX {
        return Err(Invalid::TooMany);
    }
    let mut names = value.as_object().into_iter().flat_map(|fields| fields.keys());
    if let Some(name) = names.find(|name| !FIELDS.contains(&name.as_str())) {
        return Err(Invalid::UnknownField(name.clone()));
    }
    let source = text(value, "source_datacenter")?.filter(|name| !name.is_empty());
    let source = datacenter_name(source.ok_or(Invalid::NoSource)?, "source_datacenter")?;
    if source == own {
        return Err(Invalid::OwnDatacenter(source));
    }
    let prefix = key_prefix(value, "prefix")?.ok_or(Invalid::NoPrefix)?;
    let target = key_prefix(value, "target_prefix")?.unwrap_or(prefix);
    let mut others = earlier.iter().map(|other| other.target_prefix.to_string());
    if let Some(other) = others.find(|it| it.starts_with(target) || target.starts_with(it)) {
        return Err(Invalid::Overlap(other, target.to_owned()));
    }
    let exclude = exclusions(&value["exclude"], prefix)?;
    Ok(KvReplication {
        source: KvSource { datacenter: source.into(), prefix: prefix.into(), exclude },
        target_prefix: target.into(),
        token: text(value, "token")?.unwrap_or_default().into(),
    })
}

fn text<'a>(object: &'a Value, name: &'static str) -> Result<Option<&'a str>, Invalid> {
    match &object[name] {
        Value::Null => Ok(None),
        Value::String(text) => Ok(Some(text)),
        _ => Err(Invalid::NotAString(name)),
    }
}

fn key_prefix<'a>(object: &'a Value, name: &'static str) -> Result<Option<&'a str>, Invalid> {
    match text(object, name)? {
        Some(prefix) if prefix.starts_with('/') => Err(Invalid::LeadingSlash(name)),
        prefix => Ok(prefix),
    }
}

/// Decodes the exclusions. They are sorted, so that their order in a server's files doesn't invalidate the cursor.
fn exclusions(value: &Value, prefix: &str) -> Result<Vec<Text>, Invalid> {
    let list = match value {
        Value::Null => return Ok(Vec::new()),
        Value::Array(list) if list.len() <= LIST_MAX => list,
        _ => return Err(Invalid::Exclusions),
    };
    let decode = |item: &Value| match item.as_str() {
        Some(text) if text.starts_with(prefix) && text != prefix => Ok(Text::from(text)),
        _ => Err(Invalid::Exclusion(item.clone(), prefix.to_owned())),
    };
    let mut exclusions = list.iter().map(decode).collect::<Result<Vec<_>, _>>()?;
    exclusions.sort();
    Ok(exclusions)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn with(name: &str, value: Value) -> Value {
        let mut entry = json!({"source_datacenter": "DC1", "prefix": "app/"});
        entry[name] = value;
        entry
    }

    #[test]
    fn applies_defaults_and_hides_the_token() {
        let list = [with("token", json!("s3cret"))];
        let source = KvSource { datacenter: "dc1".into(), prefix: "app/".into(), exclude: vec![] };
        let expected =
            KvReplication { source, target_prefix: "app/".into(), token: "s3cret".into() };
        assert!(!format!("{expected:?}").contains("s3cret"));
        assert_eq!(read(&list, "dc2", true).unwrap(), [expected]);
        assert!(read(&list, "dc2", false).is_err());
    }

    #[test]
    fn rejects_invalid_entries() {
        let earlier = [KvReplication { target_prefix: "db/".into(), ..KvReplication::default() }];
        for (name, value, expected) in [
            ("excludes", json!([]), "unknown field \"excludes\""),
            ("source_datacenter", json!(""), "source_datacenter is missing"),
            ("source_datacenter", json!("DC2"), "is this datacenter"),
            ("prefix", Value::Null, "prefix is missing"),
            ("prefix", json!("/app"), "must not begin with a slash"),
            ("target_prefix", json!("db/a/"), "overlap"),
            ("target_prefix", json!(""), "overlap"),
            ("exclude", json!("app/a"), "must be a list"),
            ("exclude", json!(["secret/"]), "begins with \"app/\""),
            ("token", json!(7), "token must be a string"),
        ] {
            let error = decode(&with(name, value), "dc2", &earlier).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
