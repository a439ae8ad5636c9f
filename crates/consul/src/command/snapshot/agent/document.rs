//! Decodes configuration files and flags into typed values of the settings in `keys.rs`.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use gocompat::GoDuration;
use serde_json::{Map, Value as Json};

use super::keys::{self, DESTINATIONS, RETENTION, SETTINGS, Setting, StorageKind, ValueType};
use crate::flags::{self, Parsed};
use config::DIRECTORY_FILES_MAX;

/// The object in a file that contains the snapshot agent's settings. Other keys belong to other programs.
const ROOT: &str = "snapshot_agent";

/// Required suffix of file names.
const SUFFIX: &str = ".json";

/// Maximum number of destinations.
pub(super) const DESTINATIONS_MAX: usize = 16;

/// Maximum number of elements in a list.
const LIST_MAX: usize = 64;

/// A value of a setting. Empty strings are never stored: they count as not set.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Value {
    Text(String),
    Switch(bool),
    Uint(u64),
    Duration(Duration),
    List(Vec<String>),
    Map(BTreeMap<String, String>),
}

/// Values by key.
pub(super) type Values = BTreeMap<&'static str, Value>;

/// The settings of one source.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Document {
    pub(super) values: Values,
    pub(super) destinations: Vec<Block>,
    /// Warnings about input that has no effect.
    pub(super) warnings: Vec<String>,
}

/// An element of `backup_destinations`.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Block {
    pub(super) kind: StorageKind,
    /// Settings of its kind of storage, and retention rules.
    pub(super) values: Values,
    /// Its position in the file, for error messages.
    pub(super) path: String,
}

/// The value of a `-config-file` or `-config-dir` flag.
enum Source<'a> {
    File(&'a Path),
    Directory(&'a Path),
}

/// Reads and merges the configuration files on the command line; later files override earlier ones.
pub(super) fn read_files(parsed: &Parsed) -> Result<Document, String> {
    let mut all = Document::default();
    let mut has_sources = false;
    let mut has_section = false;
    for (name, text) in parsed.given_flags() {
        let source = match name {
            "config-file" => Source::File(Path::new(text)),
            "config-dir" => Source::Directory(Path::new(text)),
            _ => continue,
        };
        has_sources = true;
        for file in files(&source, &mut all.warnings)? {
            if let Some(document) = read_file(&file)? {
                has_section = true;
                all.add(&file, document);
            }
        }
    }
    if has_sources && !has_section {
        all.warnings.insert(0, format!("no configuration file contains an object {ROOT:?}"));
        return Err(all.warnings.join("; "));
    }
    if all.destinations.len() > DESTINATIONS_MAX {
        return Err(format!("{DESTINATIONS}: more than {DESTINATIONS_MAX} destinations"));
    }
    Ok(all)
}

/// Converts the flags into values.
pub(super) fn from_flags(parsed: &Parsed) -> Result<Values, String> {
    let mut values = Values::new();
    for (name, text) in parsed.given_flags() {
        let Some(setting) = keys::find_by_flag(name) else {
            continue;
        };
        let value = Value::from_text(setting.value_type(), text)
            .map_err(|error| format!("-{name}: {error}"));
        if let Some(value) = value? {
            merge_value(&mut values, setting.key, value);
        }
    }
    Ok(values)
}

impl Value {
    /// Parses the value of a flag; `None` if it is empty.
    pub(super) fn from_text(value_type: ValueType, text: &str) -> Result<Option<Self>, String> {
        if text.is_empty() {
            return Ok(None);
        }
        Ok(Some(match value_type {
            ValueType::Text => Self::Text(text.to_owned()),
            ValueType::Switch => Self::Switch(
                gocompat::strconv::parse_bool(text)
                    .ok_or_else(|| format!("{text:?} is not a boolean"))?,
            ),
            ValueType::Uint => Self::Uint(
                gocompat::strconv::parse_int(text)
                    .ok()
                    .and_then(|number| u64::try_from(number).ok())
                    .ok_or_else(|| format!("{text:?} is not a non-negative integer"))?,
            ),
            ValueType::Duration => Self::Duration(time(text)?),
            ValueType::List => Self::List(vec![text.to_owned()]),
            ValueType::Map => {
                let (name, value) = text
                    .split_once('=')
                    .ok_or_else(|| format!("{text:?} is not in the form name=value"))?;
                Self::Map([(name.to_owned(), value.to_owned())].into())
            }
        }))
    }

    /// Converts a value of a file; `None` if it is empty.
    fn from_json(value_type: ValueType, json: Json) -> Result<Option<Self>, String> {
        Ok(Some(match (value_type, json) {
            (_, Json::Null) => return Ok(None),
            (ValueType::Text, Json::String(text)) if text.is_empty() => return Ok(None),
            (ValueType::Text, Json::String(text)) => Self::Text(text),
            (ValueType::Switch, Json::Bool(switch)) => Self::Switch(switch),
            (ValueType::Uint, Json::Number(number)) => Self::Uint(
                number.as_u64().ok_or_else(|| format!("{number} is not a non-negative integer"))?,
            ),
            (ValueType::Duration, Json::String(text)) if text.is_empty() => return Ok(None),
            (ValueType::Duration, Json::String(text)) => Self::Duration(time(&text)?),
            (ValueType::List, Json::Array(items)) if items.is_empty() => return Ok(None),
            (ValueType::List, Json::Array(items)) if items.len() <= LIST_MAX => {
                let texts = items.into_iter().map(|item| match item {
                    Json::String(text) if !text.is_empty() => Ok(text),
                    other => Err(format!("expected strings, found {}", json_type(&other))),
                });
                Self::List(texts.collect::<Result<_, _>>()?)
            }
            (ValueType::List, Json::Array(_)) => {
                return Err(format!("more than {LIST_MAX} strings"));
            }
            (ValueType::Map, Json::Object(members)) if members.is_empty() => return Ok(None),
            (ValueType::Map, Json::Object(members)) => {
                let pairs = members.into_iter().map(|(name, member)| match member {
                    Json::String(text) => Ok((name, text)),
                    other => {
                        Err(format!("{name:?}: expected a string, found {}", json_type(&other)))
                    }
                });
                Self::Map(pairs.collect::<Result<_, _>>()?)
            }
            (value_type, other) => {
                return Err(format!(
                    "expected {}, found {}",
                    expected_type(value_type),
                    json_type(&other)
                ));
            }
        }))
    }
}

impl Document {
    /// Merges a later file: it overrides values, but extends lists and maps.
    fn add(&mut self, path: &Path, later: Self) {
        for (key, value) in later.values {
            merge_value(&mut self.values, key, value);
        }
        self.destinations.extend(later.destinations);
        self.warnings.extend(later.warnings.iter().map(|it| format!("{}: {it}", path.display())));
    }
}

fn merge_value(values: &mut Values, key: &'static str, value: Value) {
    match (values.get_mut(key), value) {
        (Some(Value::List(texts)), Value::List(more)) => texts.extend(more),
        (Some(Value::Map(pairs)), Value::Map(more)) => pairs.extend(more),
        (_, value) => {
            values.insert(key, value);
        }
    }
}

fn time(text: &str) -> Result<Duration, String> {
    match GoDuration::parse(text) {
        Ok(span @ GoDuration(0..)) => Ok(span.to_std()),
        Ok(_) => Err(format!("time: negative duration {text}")),
        Err(error) => Err(error.to_string()),
    }
}

fn expected_type(value_type: ValueType) -> &'static str {
    match value_type {
        ValueType::Text => "a string",
        ValueType::Switch => "a boolean",
        ValueType::Uint => "an integer",
        ValueType::Duration => "a duration such as \"1h\"",
        ValueType::List => "an array of strings",
        ValueType::Map => "an object of strings",
    }
}

fn json_type(json: &Json) -> &'static str {
    match json {
        Json::Null => "null",
        Json::Bool(_) => "a boolean",
        Json::Number(_) => "a number",
        Json::String(text) if text.is_empty() => "an empty string",
        Json::String(_) => "a string",
        Json::Array(_) => "an array",
        Json::Object(_) => "an object",
    }
}

/// Returns the files of a source, in the order to merge them.
fn files(source: &Source<'_>, warnings: &mut Vec<String>) -> Result<Vec<PathBuf>, String> {
    match source {
        Source::File(path) if !is_json_file(&path.as_os_str().to_ascii_lowercase()) => Err(
            format!("the name of the configuration file '{}' must end in {SUFFIX}", path.display()),
        ),
        Source::File(path) => Ok(vec![path.to_path_buf()]),
        Source::Directory(path) => {
            let failed =
                |error| format!("Error reading '{}': {}", path.display(), config::reason(&error));
            let mut found = Vec::new();
            for entry in fs::read_dir(path).map_err(failed)? {
                let file = entry.map_err(failed)?.path();
                // Subdirectories aren't read.
                if is_json_file(file.as_os_str()) && !file.is_dir() {
                    found.push(file);
                } else if looks_like_configuration(&file) && warnings.len() < DIRECTORY_FILES_MAX {
                    warnings.push(format!(
                        "skipped '{}': its name does not end in {SUFFIX}",
                        file.display()
                    ));
                }
                if found.len() > DIRECTORY_FILES_MAX {
                    return Err(format!(
                        "Error reading '{}': more than {DIRECTORY_FILES_MAX} configuration files in one directory",
                        path.display()
                    ));
                }
            }
            found.sort();
            Ok(found)
        }
    }
}

fn is_json_file(name: &OsStr) -> bool {
    name.as_encoded_bytes().ends_with(SUFFIX.as_bytes())
}

/// Returns whether this is a file with the extension of JSON or HCL, in any case.
fn looks_like_configuration(path: &Path) -> bool {
    let extension = path.extension().unwrap_or_default().to_ascii_lowercase();
    (extension == "json" || extension == "hcl") && !path.is_dir()
}

/// Reads the snapshot agent's settings from a file; `None` if it has none.
fn read_file(path: &Path) -> Result<Option<Document>, String> {
    let bytes = config::read_file(path).map_err(|error| error.to_string())?;
    decode(&bytes).map_err(|error| format!("Error decoding '{}': {error}", path.display()))
}

pub(super) fn decode(bytes: &[u8]) -> Result<Option<Document>, String> {
    let text = wire::text::decode(bytes).map_err(|error| error.to_string())?;
    wire::json::excess(&text).map_or(Ok(()), Err)?;
    let json: Json =
        serde_json::from_str(&text).map_err(|error| wire::json::describe_error(&text, &error))?;
    let Json::Object(mut root) = json else {
        return Err(format!("expected an object, found {}", json_type(&json)));
    };
    let section = match root.remove(ROOT) {
        Some(Json::Object(section)) => section,
        None => return Ok(None),
        Some(other) => {
            return Err(format!("{ROOT}: expected an object, found {}", json_type(&other)));
        }
    };
    let mut document = Document::default();
    document
        .warnings
        .extend(wire::json::ignored_part(&text).map(|part| format!("ignoring {part}")));
    for (name, json) in section {
        if name.eq_ignore_ascii_case(DESTINATIONS) {
            destinations(json, &mut document.destinations)?;
        } else if let Some(group) = group(&name) {
            let members = object(json, group)?;
            let settings: Vec<Named> = group_settings(&format!("{group}.")).collect();
            document.values.extend(read_members(group, members, &settings)?);
        } else {
            let settings: Vec<Named> = SETTINGS
                .iter()
                .filter(|setting| !setting.key.contains('.'))
                .map(|setting| (setting.key, setting))
                .collect();
            let members = [(name, json)].into_iter().collect();
            document.values.extend(read_members("", members, &settings)?);
        }
    }
    Ok(Some(document))
}

/// A setting with its name in the current object.
type Named = (&'static str, &'static Setting);

/// Returns the settings of a group, named without the group.
fn group_settings(group: &str) -> impl Iterator<Item = Named> {
    SETTINGS.iter().filter_map(move |setting| Some((setting.key.strip_prefix(group)?, setting)))
}

fn group(name: &str) -> Option<&'static str> {
    let groups = SETTINGS.iter().filter_map(|setting| setting.key.split_once('.'));
    groups.map(|(group, _)| group).find(|group| group.eq_ignore_ascii_case(name))
}

fn object(json: Json, key_path: &str) -> Result<Map<String, Json>, String> {
    match json {
        Json::Object(members) => Ok(members),
        Json::Null => Ok(Map::new()),
        other => Err(format!("{ROOT}.{key_path}: expected an object, found {}", json_type(&other))),
    }
}

/// Decodes the members of an object; each must be one of `settings`.
fn read_members(
    key_path: &str,
    members: Map<String, Json>,
    settings: &[Named],
) -> Result<Values, String> {
    let mut values = Values::new();
    let mut seen = Vec::new();
    for (name, json) in members {
        let dot = if key_path.is_empty() { "" } else { "." };
        let shown = format!("{ROOT}.{key_path}{dot}{name}");
        let setting = settings.iter().find(|(known, _)| known.eq_ignore_ascii_case(&name));
        let Some((_, setting)) = setting else {
            let suggestion = flags::nearest(&name, settings.iter().map(|(known, _)| *known));
            let suggestion = suggestion
                .map_or_else(String::new, |suggestion| format!("; did you mean {suggestion}?"));
            return Err(format!("{shown}: unknown key{suggestion}"));
        };
        if seen.contains(&setting.key) {
            return Err(format!("{shown}: duplicate key"));
        }
        seen.push(setting.key);
        let value = Value::from_json(setting.value_type(), json)
            .map_err(|error| format!("{shown}: {error}"));
        if let Some(value) = value? {
            values.insert(setting.key, value);
        }
    }
    Ok(values)
}

fn destinations(json: Json, into: &mut Vec<Block>) -> Result<(), String> {
    for (name, list) in object(json, DESTINATIONS)? {
        let key_path = format!("{DESTINATIONS}.{name}");
        let mut kinds = StorageKind::ALL.into_iter();
        let Some(kind) = kinds.find(|kind| kind.group().eq_ignore_ascii_case(&name)) else {
            let suggestion =
                flags::nearest(&name, StorageKind::ALL.into_iter().map(StorageKind::group));
            let suggestion = suggestion
                .map_or_else(String::new, |suggestion| format!("; did you mean {suggestion}?"));
            return Err(format!("{ROOT}.{key_path}: unknown key{suggestion}"));
        };
        let blocks = match list {
            Json::Array(blocks) => blocks,
            Json::Null => continue,
            other => {
                return Err(format!(
                    "{ROOT}.{key_path}: expected an array of objects, found {}",
                    json_type(&other)
                ));
            }
        };
        for (position, block) in blocks.into_iter().enumerate() {
            let key_path = format!("{DESTINATIONS}.{}[{position}]", kind.group());
            let members = object(block, &key_path)?;
            let own = format!("{}.", kind.group());
            let retention =
                group_settings("snapshot.").filter(|(_, setting)| RETENTION.contains(&setting.key));
            let settings: Vec<Named> = group_settings(&own).chain(retention).collect();
            let values = read_members(&key_path, members, &settings)?;
            into.push(Block { kind, values, path: key_path });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::SYNTAX;
    use super::*;

    fn parsed(args: &[&str]) -> Parsed {
        let args: Vec<String> = args.iter().map(|&arg| arg.to_owned()).collect();
        SYNTAX.parse(&args).unwrap()
    }

    fn shown(document: &Document) -> String {
        let mut text = lines(&document.values);
        for block in &document.destinations {
            text += &format!("[{}]\n{}", block.path, lines(&block.values));
        }
        text
    }

    fn lines(values: &Values) -> String {
        let shown = |value: &Value| match value {
            Value::Text(text) => text.clone(),
            Value::Switch(switch) => switch.to_string(),
            Value::Uint(count) => count.to_string(),
            Value::Duration(time) => format!("{time:?}"),
            Value::List(texts) => texts.join(","),
            Value::Map(pairs) => format!("{pairs:?}"),
        };
        let line = |(key, value): (&&str, &Value)| format!("{key}={}\n", shown(value));
        values.iter().map(line).collect()
    }

    #[test]
    fn decodes_every_type() {
        let text = r#"{
            "server": true,
            "snapshot_agent": {
                "http_addr": "a:1", "token": "", "datacenter": null,
                "Log": {"level": "warn", "ENABLE_SYSLOG": true},
                "snapshot": {"interval": "1h30m", "retain": 7, "encrypt_to": ["age1a", "age1b"]},
                "login": {"meta": {"a": "b"}},
                "google_storage": null,
                "backup_destinations": {
                    "aws_storage": [{"s3_bucket": "x", "retain": 2}, {"s3_bucket": "y"}],
                    "local_storage": [{"path": "/p", "retain_daily": 3}]
                }
            }
        }"#;
        let document = decode(text.as_bytes()).unwrap().unwrap();
        assert_eq!(
            shown(&document),
            "http_addr=a:1\nlog.enable_syslog=true\nlog.level=warn\nlogin.meta={\"a\": \"b\"}\n\
             snapshot.encrypt_to=age1a,age1b\nsnapshot.interval=5400s\nsnapshot.retain=7\n\
             [backup_destinations.aws_storage[0]]\naws_storage.s3_bucket=x\nsnapshot.retain=2\n\
             [backup_destinations.aws_storage[1]]\naws_storage.s3_bucket=y\n\
             [backup_destinations.local_storage[0]]\nlocal_storage.path=/p\nsnapshot.retain_daily=3\n"
        );
        assert!(decode(br#"{"server": true}"#).unwrap().is_none());
        let marked = format!("\u{feff}{text}");
        let wide: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [marked.as_bytes(), &wide] {
            assert_eq!(shown(&decode(bytes).unwrap().unwrap()), shown(&document));
        }
    }

    #[test]
    fn errors_name_the_key() {
        let cases = [
            ("", "EOF while parsing a value at line 1 column 0"),
            ("# a", "expected value at line 1 column 1: JSON has no comments"),
            ("[]", "expected an object, found an array"),
            (r#"{"snapshot_agent": {}} x"#, "trailing characters at line 1 column 24"),
            (r#"{"snapshot_agent": []}"#, "snapshot_agent: expected an object, found an array"),
            (
                r#"{"snapshot_agent": {"tokem": "x"}}"#,
                "snapshot_agent.tokem: unknown key; did you mean token?",
            ),
            (r#"{"snapshot_agent": {"xyz": 1}}"#, "snapshot_agent.xyz: unknown key"),
            (
                r#"{"snapshot_agent": {"snapshot": {"intervall": "1h"}}}"#,
                "snapshot_agent.snapshot.intervall: unknown key; did you mean interval?",
            ),
            (
                r#"{"snapshot_agent": {"snapshot": 1}}"#,
                "snapshot_agent.snapshot: expected an object, found a number",
            ),
            (
                r#"{"snapshot_agent": {"snapshot": {"interval": 3600}}}"#,
                "snapshot_agent.snapshot.interval: expected a duration such as \"1h\", found a number",
            ),
            (
                r#"{"snapshot_agent": {"snapshot": {"interval": "1d"}}}"#,
                "snapshot_agent.snapshot.interval: time: unknown unit d in duration 1d",
            ),
            (
                r#"{"snapshot_agent": {"snapshot": {"deregister_after": "-1h"}}}"#,
                "snapshot_agent.snapshot.deregister_after: time: negative duration -1h",
            ),
            (
                r#"{"snapshot_agent": {"snapshot": {"retain": -1}}}"#,
                "snapshot_agent.snapshot.retain: -1 is not a non-negative integer",
            ),
            (
                r#"{"snapshot_agent": {"snapshot": {"retain": "30"}}}"#,
                "snapshot_agent.snapshot.retain: expected an integer, found a string",
            ),
            (
                r#"{"snapshot_agent": {"snapshot": {"stale": "true"}}}"#,
                "snapshot_agent.snapshot.stale: expected a boolean, found a string",
            ),
            (
                r#"{"snapshot_agent": {"snapshot": {"encrypt_to": "age1a"}}}"#,
                "snapshot_agent.snapshot.encrypt_to: expected an array of strings, found a string",
            ),
            (
                r#"{"snapshot_agent": {"snapshot": {"encrypt_to": [""]}}}"#,
                "snapshot_agent.snapshot.encrypt_to: expected strings, found an empty string",
            ),
            (
                r#"{"snapshot_agent": {"login": {"meta": {"a": 1}}}}"#,
                "snapshot_agent.login.meta: \"a\": expected a string, found a number",
            ),
            (
                r#"{"snapshot_agent": {"log": {"level": "a", "LEVEL": "b"}}}"#,
                "snapshot_agent.log.level: duplicate key",
            ),
            (
                r#"{"snapshot_agent": {"backup_destinations": {"aws": []}}}"#,
                "snapshot_agent.backup_destinations.aws: unknown key",
            ),
            (
                r#"{"snapshot_agent": {"backup_destinations": {"aws_storage": {}}}}"#,
                "snapshot_agent.backup_destinations.aws_storage: expected an array of objects, found an object",
            ),
            (
                r#"{"snapshot_agent": {"backup_destinations": {"aws_storage": [{}, {"s3_buket": "x"}]}}}"#,
                "snapshot_agent.backup_destinations.aws_storage[1].s3_buket: unknown key; did you mean s3_bucket?",
            ),
            (
                r#"{"snapshot_agent": {"backup_destinations": {"local_storage": [{"interval": "1h"}]}}}"#,
                "snapshot_agent.backup_destinations.local_storage[0].interval: unknown key",
            ),
        ];
        for (text, message) in cases {
            let reason = decode(text.as_bytes()).err();
            assert_eq!(reason.as_deref(), Some(message), "{text}");
        }
        let many = vec!["\"age1a\""; LIST_MAX + 1].join(",");
        let many = format!(r#"{{"snapshot_agent": {{"snapshot": {{"encrypt_to": [{many}]}}}}}}"#);
        assert_eq!(
            decode(many.as_bytes()).err().unwrap(),
            "snapshot_agent.snapshot.encrypt_to: more than 64 strings"
        );
    }

    #[test]
    fn arbitrary_input_never_panics() {
        let valid = r#"{"snapshot_agent":{"token":"a","login":{"meta":{"a":"b"}},"log":{"enable_syslog":true},
            "snapshot":{"interval":"1h","retain":7,"encrypt_to":["x"]},
            "backup_destinations":{"aws_storage":[{"s3_bucket":"b","retain":2}]}}}"#;
        assert!(decode(valid.as_bytes()).unwrap().is_some());
        for offset in 0..valid.len() {
            assert!(decode(&valid.as_bytes()[..offset]).is_err());
            for other in *b"\"{}[]:,0-a\\\xff" {
                let mut bytes = valid.as_bytes().to_vec();
                bytes[offset] = other;
                // Both results are fine.
                drop(decode(&bytes));
            }
        }
        let deep = "[".repeat(100_000);
        assert!(decode(deep.as_bytes()).is_err());
        let deep = format!("{}1{}", r#"{"snapshot_agent":"#.repeat(1000), "}".repeat(1000));
        assert!(decode(deep.as_bytes()).is_err());
        for number in ["1e400", "-0", "18446744073709551616", "1.5", "7.0"] {
            let text = format!(r#"{{"snapshot_agent":{{"snapshot":{{"retain":{number}}}}}}}"#);
            assert!(decode(text.as_bytes()).is_err(), "{number}");
        }
    }

    #[test]
    fn merges_files_and_directories_in_order() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name).display().to_string();
        fs::create_dir_all(path("conf/sub.json")).unwrap();
        let write = |name: &str, section: &str| {
            fs::write(path(name), format!(r#"{{"snapshot_agent": {section}}}"#)).unwrap();
        };
        write(
            "first.json",
            r#"{"token": "first", "datacenter": "d", "snapshot": {"encrypt_to": ["age1a"]}}"#,
        );
        write("conf/b.json", r#"{"token": "b"}"#);
        write("conf/a.json", r#"{"token": "a", "snapshot": {"encrypt_to": ["age1b"]}}"#);
        write("conf/c.conf", r#"{"token": "c"}"#);
        write("conf/sub.json/d.json", r#"{"token": "d"}"#);
        fs::write(path("conf/others.json"), r#"{"server": true}"#).unwrap();
        let read = |args: &[&str]| read_files(&parsed(args)).map(|document| shown(&document));
        let (first, conf) = (path("first.json"), path("conf"));
        assert_eq!(
            read(&["-config-file", &first, "-config-dir", &conf]).unwrap(),
            "datacenter=d\nsnapshot.encrypt_to=age1a,age1b\ntoken=b\n"
        );
        assert_eq!(
            read(&["-config-dir", &conf, "-config-file", &first]).unwrap(),
            "datacenter=d\nsnapshot.encrypt_to=age1b,age1a\ntoken=first\n"
        );
        assert_eq!(read(&[]).unwrap(), "");

        let (wrong, missing, others) =
            (path("conf/c.conf"), path("gone.json"), path("conf/others.json"));
        write("bad.json", r#"{"tokem": "x"}"#);
        let bad = path("bad.json");
        let cases = [
            (
                vec!["-config-file", &wrong],
                format!("the name of the configuration file '{wrong}' must end in .json"),
            ),
            (
                vec!["-config-file", &missing],
                format!("Error reading '{missing}': no such file or directory"),
            ),
            (
                vec!["-config-dir", &missing],
                format!("Error reading '{missing}': no such file or directory"),
            ),
            (vec!["-config-dir", &first], format!("Error reading '{first}': not a directory")),
            (
                vec!["-config-file", &others],
                "no configuration file contains an object \"snapshot_agent\"".to_owned(),
            ),
            (
                vec!["-config-file", &first, "-config-file", &bad],
                format!(
                    "Error decoding '{bad}': snapshot_agent.tokem: unknown key; did you mean token?"
                ),
            ),
        ];
        for (args, message) in cases {
            assert_eq!(read(&args).err(), Some(message), "{args:?}");
        }
    }

    #[test]
    fn converts_flags() {
        let values = from_flags(&parsed(&[
            "-interval=30m",
            "-retain",
            "0x10",
            "-stale",
            "-encrypt-to=age1a",
            "-encrypt-to",
            "age1b",
            "-token=",
            "-aws-s3-bucket=b",
            "-login-meta=a=b=c",
        ]))
        .unwrap();
        assert_eq!(
            lines(&values),
            "aws_storage.s3_bucket=b\nlogin.meta={\"a\": \"b=c\"}\nsnapshot.encrypt_to=age1a,age1b\n\
             snapshot.interval=1800s\nsnapshot.retain=16\nsnapshot.stale=true\n"
        );
        for (flag, message) in [
            ("-interval=-1h", "-interval: time: negative duration -1h"),
            ("-login-meta=x", "-login-meta: \"x\" is not in the form name=value"),
        ] {
            assert_eq!(from_flags(&parsed(&[flag])).err().as_deref(), Some(message));
        }
    }

    #[test]
    fn a_skipped_file_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name).display().to_string();
        let (directory, upper) = (path(""), path("A.JSON"));
        fs::write(&upper, r#"{"snapshot_agent": {"token": "a"}}"#).unwrap();
        assert_eq!(shown(&read_files(&parsed(&["-config-file", &upper])).unwrap()), "token=a\n");

        let read = || read_files(&parsed(&["-config-dir", &directory]));
        let warning = format!("skipped '{upper}': its name does not end in .json");
        assert!(read().err().unwrap().ends_with(&warning));
        fs::write(path("b.json"), r#"{"snapshot_agent": {}}"#).unwrap();
        fs::write(path("environment"), "").unwrap();
        assert_eq!(read().unwrap().warnings, [warning]);
    }
}
