//! Decodes the input of `kv import`: the format of `kv export` or of the HTTP API.
//!
//! Every entry is validated before the first is written, since other tools use similar formats.

use std::io::{self, Read};

use anyhow::{Context as _, Result, anyhow, bail};
use model::VALUE_MAX;
use serde::Deserialize;
use serde_json::{Map, Value};
use wire::text::TextError;

use crate::command::kv::json_array::{self, Element};
use crate::command::kv::spool::Entry;

/// Start of Consul 0.7.1's error messages.
const DECODE_ERROR: &str = "Cannot unmarshal data";

/// Maximum length of a key in a URL. Agents accept up to 64 KiB for the request line and all headers.
const KEY_MAX: usize = 60 << 10;

/// What the input has to be.
const EXPECTED: &str =
    r#"an array in the format of kv export: [{"key": "a", "flags": 0, "value": "base64"}]"#;

/// An entry with exactly the fields that `kv export` prints.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Exported {
    key: String,
    flags: u64,
    value: String,
}

/// Decodes the JSON array, and calls `each` with its entries. The input is valid only if this succeeds.
///
/// # Errors
/// The first invalid entry, with its number.
pub(super) fn decode(input: impl Read, mut each: impl FnMut(Entry)) -> Result<()> {
    let (mut text, mut number) = (wire::text::Reader::new(input), 0);
    let decoded = json_array::for_each(&mut text, EXPECTED, |element: Element<Exported, Value>| {
        number += 1;
        each(entry(element, number)?);
        Ok(())
    });
    decoded.map_err(|error| describe(error, text.beginning()))?
}

/// Returns the error for input that can't be read, or is no JSON array.
fn describe(error: io::Error, beginning: &str) -> anyhow::Error {
    let error = match error.downcast::<serde_json::Error>() {
        Ok(error) => error,
        Err(unreadable) => {
            return match unreadable.downcast::<TextError>() {
                Ok(error) => anyhow!("{DECODE_ERROR}: {error}"),
                Err(error) => anyhow!("Error! {error}"),
            };
        }
    };
    if error.is_eof() && beginning.trim().is_empty() {
        return anyhow!("Error! Empty DATA argument");
    }
    let hint = if error.is_eof() { "; the data is truncated" } else { "" };
    anyhow!("{DECODE_ERROR}: {}{hint}", wire::json::describe_error(beginning, &error))
}

/// Decodes entry `number`, counted from 1.
fn entry(element: Element<Exported, Value>, number: usize) -> Result<Entry> {
    let wrong = |reason: anyhow::Error| anyhow!("{DECODE_ERROR}: entry {number}: {reason}");
    let (key, content) = match element {
        Element::Usual(Exported { key, flags, value }) => (key, Ok((flags, value))),
        Element::Any(Value::Object(mut fields)) => {
            (take_key(&mut fields).map_err(wrong)?, take_content(&mut fields))
        }
        Element::Any(other) => {
            return Err(wrong(anyhow!(
                r#"expected an object with "key", "flags" and "value", found {}; the data may be from another tool"#,
                json_type(&other)
            )));
        }
    };
    check_key(&key).map_err(wrong)?;
    let wrong =
        |reason: anyhow::Error| anyhow!("{DECODE_ERROR}: entry {number} (key {key:?}): {reason}");
    let (flags, text) = content.map_err(wrong)?;
    let value = decode_base64(&text).ok_or_else(|| {
        anyhow!(
            "Error base 64 decoding value for key {key}: illegal base64 data in entry {number}; values must be \
             base64-encoded, as in the output of kv export"
        )
    })?;
    if value.len() > VALUE_MAX {
        let size = value.len();
        return Err(wrong(anyhow!("value of {size} bytes exceeds the limit of {VALUE_MAX} bytes")));
    }
    Ok(Entry { key, value: value.into(), flags, index: 0 })
}

fn check_key(key: &str) -> Result<()> {
    if key.is_empty() {
        bail!(r#""key" is empty"#);
    }
    let lengths = key.bytes().map(|byte| if is_unreserved(byte) { 1 } else { 3 });
    if 3 * key.len() > KEY_MAX && lengths.sum::<usize>() > KEY_MAX {
        bail!("key of {} bytes is too long", key.len());
    }
    Ok(())
}

/// Decodes base64 text, which many programs wrap into lines.
fn decode_base64(text: &str) -> Option<Vec<u8>> {
    if let Ok(value) = base64_simd::STANDARD.decode_to_vec(text) {
        return Some(value);
    }
    base64_simd::STANDARD.decode_to_vec(text.replace(['\n', '\r'], "")).ok()
}

fn take_key(fields: &mut Map<String, Value>) -> Result<String> {
    match take_field(fields, "key")? {
        Some(Value::String(key)) => Ok(key),
        Some(other) => Err(anyhow!(r#""key" must be a string, not {}"#, json_type(&other))),
        None => {
            let names: Vec<&str> = fields.keys().take(5).map(String::as_str).collect();
            Err(anyhow!(r#"missing "key", found only {names:?}"#))
        }
    }
}

/// Returns the flags of an entry and its base64-encoded value.
fn take_content(fields: &mut Map<String, Value>) -> Result<(u64, String)> {
    for name in ["namespace", "partition"] {
        match take_field(fields, name)? {
            None | Some(Value::Null) => {}
            Some(Value::String(text)) if matches!(&*text, "" | "default") => {}
            Some(other) => {
                bail!("{name} {other} is not supported");
            }
        }
    }
    let flags = match take_field(fields, "flags")? {
        None | Some(Value::Null) => 0,
        Some(flags) => flags.as_u64().with_context(|| {
            format!(r#""flags" must be an integer from 0 to {}, not {flags}"#, u64::MAX)
        })?,
    };
    match take_field(fields, "value")? {
        // The HTTP API returns null for an empty value.
        Some(Value::Null) => Ok((flags, String::new())),
        Some(Value::String(text)) => Ok((flags, text)),
        Some(other) => {
            Err(anyhow!(r#""value" must be a base64 string, not {}"#, json_type(&other)))
        }
        None => Err(anyhow!(r#"missing "value"; use "" for an empty one"#)),
    }
}

/// Removes and returns a field; the case of its name doesn't matter.
fn take_field(fields: &mut Map<String, Value>, name: &str) -> Result<Option<Value>> {
    let spelled: Vec<String> =
        fields.keys().filter(|key| key.eq_ignore_ascii_case(name)).cloned().collect();
    match &spelled[..] {
        [] => Ok(None),
        [one] => Ok(fields.remove(one)),
        several => Err(anyhow!("duplicate field {name:?}: {several:?}")),
    }
}

/// Returns whether this byte is unreserved (RFC 3986, section 2.3), so that the client doesn't percent-encode it.
fn is_unreserved(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-._~".contains(&byte)
}

fn json_type(json: &Value) -> &'static str {
    match json {
        Value::Null => "null",
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "an array",
        Value::Object(_) => "an object",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(bytes: &[u8]) -> Result<Vec<Entry>> {
        let mut entries = Vec::new();
        super::decode(bytes, |entry| entries.push(entry))?;
        Ok(entries)
    }

    #[test]
    fn decodes_exports_and_api_responses() {
        let put = |key: &str, value: &'static str, flags| Entry {
            key: key.to_owned(),
            value: value.into(),
            flags,
            index: 0,
        };
        let list = r#"[
            {"key": "a", "flags": 18446744073709551615, "value": "YQ=="},
            {"LockIndex": 0, "Key": "b", "Flags": 0, "Value": null, "CreateIndex": 1, "ModifyIndex": 1},
            {"key": "c", "value": "YW\r\nJj\n", "namespace": "default", "partition": ""}
        ]"#;
        let expected = [put("a", "a", u64::MAX), put("b", "", 0), put("c", "abc", 0)];
        assert_eq!(decode(list.as_bytes()).unwrap(), expected);
        let marked = format!("\u{feff}{list}");
        let wide: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [marked.as_bytes(), &wide] {
            assert_eq!(decode(bytes).unwrap(), expected);
        }
        assert_eq!(decode(b"[]").unwrap(), []);
    }

    #[test]
    fn errors_name_the_entry() {
        let long_key = format!(r#"[{{"key": "{}", "value": ""}}]"#, "k".repeat(61 << 10));
        let large = base64_simd::STANDARD.encode_to_string(vec![0; VALUE_MAX + 1]);
        let large = format!(r#"[{{"key": "k", "value": "{large}"}}]"#);
        let cases = [
            // The output of consulate, with plain values.
            (
                r#"[["db/pass",0,"hunter22"]]"#,
                r#"entry 1: expected an object with "key", "flags" and "value", found an array; the data may be from another tool"#,
            ),
            (
                r#"{"db/pass": "hunter22"}"#,
                "invalid type: map, expected an array in the format of kv export",
            ),
            (
                "{\"key\":\"a\",\"value\":\"\"}\n{\"key\":\"b\",\"value\":\"\"}",
                "invalid type: map, expected an array in the format of kv export",
            ),
            (r#""YQ==""#, "invalid type: string"),
            (r#"["a"]"#, "entry 1: expected an object"),
            (r#"[{"db/pass": "x"}]"#, r#"entry 1: missing "key", found only ["db/pass"]"#),
            (
                r#"[{"key":"a","value":""},{"key":"b"}]"#,
                r#"entry 2 (key "b"): missing "value"; use "" for an empty one"#,
            ),
            (r#"[{"key":"","value":""}]"#, r#"entry 1: "key" is empty"#),
            (r#"[{"key":"","flags":0,"value":""}]"#, r#"entry 1: "key" is empty"#),
            (r#"[{"key":1,"value":""}]"#, r#"entry 1: "key" must be a string, not a number"#),
            (
                r#"[{"key":"a","value":"hunter2!"}]"#,
                "Error base 64 decoding value for key a: illegal base64 data in entry 1; values must be base64-encoded",
            ),
            (r#"[{"key":"a","value":"YQ"}]"#, "illegal base64 data"),
            (
                r#"[{"key":"a","value":5}]"#,
                r#"entry 1 (key "a"): "value" must be a base64 string, not a number"#,
            ),
            (
                r#"[{"key":"a","flags":-1,"value":""}]"#,
                r#""flags" must be an integer from 0 to 18446744073709551615, not -1"#,
            ),
            (r#"[{"key":"a","flags":"7","value":""}]"#, r#"not "7""#),
            (r#"[{"key":"a","flags":1.5,"value":""}]"#, "not 1.5"),
            (
                r#"[{"key":"a","Key":"b","value":""}]"#,
                r#"entry 1: duplicate field "key": ["Key", "key"]"#,
            ),
            (
                r#"[{"key":"a","flags":0,"value":"","namespace":"team-a"}]"#,
                r#"namespace "team-a" is not supported"#,
            ),
            (&long_key, "entry 1: key of 62464 bytes is too long"),
            (&large, "value of 524289 bytes exceeds the limit of 524288 bytes"),
            (r#"[{"key":"a","value":""},{"ke"#, "the data is truncated"),
            (r#"[{"key":"a","value":""}"#, "the data is truncated"),
            (r#"[{"key":"a","value":""}] x"#, "trailing characters"),
            ("[\n  // none\n]", "at line 2 column 3: JSON has no comments"),
            (
                "[\n{\"key\":\"a\",\"flags\":0,\"value\":\"\"},\n  // none\n]",
                "at line 3 column 3: JSON has no comments",
            ),
            (" \n", "Error! Empty DATA argument"),
            ("\u{feff}", "Error! Empty DATA argument"),
        ];
        for (text, part) in cases {
            let reason = decode(text.as_bytes()).unwrap_err().to_string();
            assert!(reason.contains(part), "{reason}\n{part}");
        }
        let reason = decode(b"[{\"key\":\"Z\xfcrich\",\"value\":\"\"}]").unwrap_err().to_string();
        assert!(reason.contains("not UTF-8 text: line 1 may be in Windows-1252"), "{reason}");
    }
}
