//! The flag `-format`, and output as JSON.

pub(crate) mod long_json;
pub(crate) mod progress;
pub(crate) mod secret_file;
pub(crate) mod table;

use std::fmt::Display;

use anyhow::{Result, anyhow, ensure};
use serde::Serialize;

use crate::console::Console;
use crate::flags::{Flag, Parsed, Syntax, Value, flags};

flags! {
    /// Flag for the output format.
    struct FormatFlag {
        /// Output format: pretty or json.
        format: String as "format" = "pretty",
    }

    /// Flag for the format of a command that prints nothing but JSON.
    struct OnlyJsonFlag {
        /// Output format; there is only json.
        format: String as "format" = "json",
    }
}

pub(crate) const FORMAT: &[Flag] = FormatFlag::TABLE;
pub(crate) const ONLY_JSON: &[Flag] = OnlyJsonFlag::TABLE;

/// Checks `-format` before a command runs, so that a typo doesn't lose the result of a write.
pub(crate) fn check(syntax: &Syntax, parsed: &Parsed) -> Result<()> {
    if syntax.find("format").is_some_and(|flag| flag.value() == Value::Text("json")) {
        let OnlyJsonFlag { format } = OnlyJsonFlag::read(parsed);
        ensure!(format == "json", "Unknown format {format:?}: this command prints only json");
    }
    wants_json(parsed).map(drop)
}

/// Like [`wants_json`], after [`check`].
pub(crate) fn json_is_chosen(parsed: &Parsed) -> bool {
    wants_json(parsed).unwrap_or_default()
}

pub(crate) fn wants_json(parsed: &Parsed) -> Result<bool> {
    match FormatFlag::read(parsed).format.as_str() {
        "json" => Ok(true),
        "pretty" | "text" => Ok(false),
        other => Err(anyhow!("Unknown format {other:?}: expected pretty or json")),
    }
}

/// Prints a value as indented JSON.
pub(crate) fn print_json(console: &mut Console<'_>, value: &impl Serialize) {
    console.println(to_json(value));
}

pub(crate) fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string_pretty(value).expect("the keys of all maps are strings")
}

/// Prints a result as JSON or with `pretty`, as `-format` says.
pub(crate) fn print<T: Serialize>(
    parsed: &Parsed,
    console: &mut Console<'_>,
    value: &T,
    pretty: impl FnOnce(&mut Console<'_>),
) -> Result<()> {
    if wants_json(parsed)? {
        print_json(console, value);
    } else {
        pretty(console);
    }
    Ok(())
}

/// Prints a result as this text or as this JSON, as `-format` says.
pub(crate) fn report(
    parsed: &Parsed,
    console: &mut Console<'_>,
    text: impl Display,
    json: &serde_json::Value,
) {
    say(parsed, console, text);
    conclude(parsed, console, json);
}

/// Prints a line of the result, unless that is printed as JSON.
pub(crate) fn say(parsed: &Parsed, console: &mut Console<'_>, text: impl Display) {
    if !json_is_chosen(parsed) {
        console.println(text);
    }
}

/// Prints the result as JSON, if `-format` says so.
pub(crate) fn conclude(parsed: &Parsed, console: &mut Console<'_>, json: &serde_json::Value) {
    if json_is_chosen(parsed) {
        print_json(console, json);
    }
}

/// Runs steps that tell the operator what to do. Beside a result in JSON, they print that to standard error.
pub(crate) fn with_instructions<T>(
    parsed: &Parsed,
    console: &mut Console<'_>,
    steps: impl FnOnce(&mut Console<'_>) -> T,
) -> T {
    if !json_is_chosen(parsed) {
        return steps(console);
    }
    let mut errors = std::io::stderr();
    let mut diverted = Console {
        stdin: &mut *console.stdin,
        stdout: &mut errors,
        stderr: &mut *console.stderr,
        stdout_is_terminal: console.stderr_is_terminal,
        stderr_is_terminal: console.stderr_is_terminal,
        env: console.env.clone(),
        client: console.client.take(),
        input_keys: None,
    };
    let outcome = steps(&mut diverted);
    console.client = diverted.client;
    outcome
}

pub(crate) fn pretty_json(value: &impl Serialize, indent: &[u8]) -> String {
    let mut json = Vec::new();
    let formatter = serde_json::ser::PrettyFormatter::with_indent(indent);
    let mut serializer = serde_json::Serializer::with_formatter(&mut json, formatter);
    value.serialize(&mut serializer).expect("plain data always has a JSON form");
    String::from_utf8(json).expect("JSON is text")
}

/// Prints items in chunks, to limit both memory and the number of writes.
pub(crate) fn print_chunked<T>(
    console: &mut Console<'_>,
    items: impl Iterator<Item = T>,
    mut render: impl FnMut(&mut Vec<u8>, T),
) -> Result<()> {
    const PIECE_SIZE: usize = 64 << 10;
    let mut piece = Vec::new();
    for item in items {
        render(&mut piece, item);
        if piece.len() >= PIECE_SIZE {
            console.write(&piece).map_err(|error| output_error(&error))?;
            piece.clear();
        }
    }
    console.write(&piece).map_err(|error| output_error(&error))
}

pub(crate) fn output_error(reason: &std::io::Error) -> anyhow::Error {
    anyhow!("Error writing the result: {}", gocompat::reason(reason))
}

/// Formats a size in the largest unit that fits, with at most one decimal: `1.5KB`.
pub(crate) fn human_size(size: u64) -> String {
    const UNITS: [&str; 4] = ["KB", "MB", "GB", "TB"];
    if size == 0 {
        return "0".to_owned();
    }
    let mut shift = 0;
    while shift < UNITS.len() && size >> (10 * (shift + 1)) > 0 {
        shift += 1;
    }
    let Some(unit) = shift.checked_sub(1).map(|unit| UNITS[unit]) else {
        return format!("{size}B");
    };
    // In tenths, rounded half up, without floating point.
    let one = 1_u128 << (10 * shift);
    let tenths = (u128::from(size) * 10 + one / 2) / one;
    match tenths % 10 {
        0 => format!("{}{unit}", tenths / 10),
        tenth => format!("{}.{tenth}{unit}", tenths / 10),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::testing::mock_agent::{MockAgent, MockResponse};
    use crate::testing::outline;

    #[test]
    fn every_command_with_a_result_takes_a_format() {
        // These print a log, another program's output, text for a reader or a shell, or nothing.
        let without = [
            "agent",
            "completion",
            "configtest",
            "force-leave",
            "help",
            "lock",
            "login",
            "logout",
            "snapshot agent",
        ];
        for syntax in outline().commands {
            let has_format = syntax.visible_flags().any(|flag| flag.name() == "format");
            assert!(has_format || without.contains(&syntax.name), "{}", syntax.name);
        }
    }

    #[test]
    fn the_results_of_writes_are_printed_as_json() {
        let id = "11111111-1111-1111-1111-111111111111";
        let undone = r#"{"Index":9,"Created":1,"Changed":0,"Deleted":0}"#;
        for (command, arguments, body, pointer, expected) in [
            ("kv put", "a b", "true", "/Key", json!("a")),
            ("kv delete", "-recurse a/", "true", "/Prefix", json!("a/")),
            ("kv import", r#"[{"key":"a","value":""}]"#, "true", "/Imported", json!(["a"])),
            ("services register", "-name=web", "", "/Registered", json!(["web"])),
            ("services deregister", "-id=web1", "", "/Deregistered", json!(["web1"])),
            ("reload", "", "", "/Reloaded", json!(true)),
            ("kv revert", "-at=7 a", undone, "/Created", json!(1)),
            ("acl policy delete", &*format!("-id={id}"), "true", "/ID", json!(id)),
            ("acl auth-method delete", "-name=m", "true", "/Name", json!("m")),
            ("acl set-agent-token", "agent s", "", "/Type", json!("agent")),
            ("acl replace-token", "admin", r#"{"SecretID":"s"}"#, "/SecretID", json!("s")),
            ("acl replication", "", r#"{"Enabled":true}"#, "/Enabled", json!(true)),
            ("join-token create", "", r#"{"ID":"i","Token":"t"}"#, "/Token", json!("t")),
            ("join-token revoke", id, "[]", "/ID", json!(id)),
            ("join", "a b", "", "/Joined", json!(["a", "b"])),
            ("leave", "", "", "/Left", json!(true)),
            ("keyring", "-install=k", "", "/Action", json!("install")),
            ("maint", "-enable -service=web", "", "/ServiceID", json!("web")),
            ("operator raft", "remove-peer -address=a:1", "", "/Removed", json!("a:1")),
            ("snapshot sync", "", r#"{"Index":7}"#, "/Index", json!(7)),
            ("tls rotate", "-detach", r#"{"Rotating":true}"#, "/Rotating", json!(true)),
            (
                "tls revoke",
                "n",
                r#"{"GossipKey":{"Replacing":false}}"#,
                "/GossipKeyReplaced",
                json!(true),
            ),
        ] {
            let mock = MockAgent::tcp(move |_| MockResponse::ok(body));
            assert_eq!(mock.run(command, &format!("{arguments} -format=xml")).0, 1, "{command}");
            assert!(mock.requests().is_empty(), "{command}");
            let (status, output) = mock.run(command, &format!("{arguments} -format=json"));
            assert_eq!(status, 0, "{command}: {output}");
            let value: Value = serde_json::from_str(&output).unwrap();
            assert_eq!(value.pointer(pointer), Some(&expected), "{command}");
        }
    }

    #[test]
    fn an_export_has_no_other_format() {
        let mock = MockAgent::tcp(|_| MockResponse::ok("[]"));
        assert_eq!(mock.run("kv export", "-format=json"), (0, "[]\n".to_owned()));
        assert_eq!(mock.run("kv export", "-format=pretty").0, 1);
    }

    #[test]
    fn lists_are_printed_as_json() {
        let pairs = r#"[{"Key":"a","Value":"eA=="}]"#;
        let checks =
            r#"{"a":{"CheckID":"a"},"b":{"CheckID":"_service_maintenance:web","Notes":"why"}}"#;
        for (command, arguments, body, pointer, expected) in [
            ("members", "", r#"[{"Name":"b"},{"Name":"a"}]"#, "/0/Name", json!("a")),
            ("info", "", r#"{"Stats":{"raft":{"term":"2"}}}"#, "/raft/term", json!("2")),
            ("keyring", "-list", r#"[{"Keys":{"k":3}}]"#, "/0/Keys/k", json!(3)),
            ("maint", "", checks, "/0/Notes", json!("why")),
            ("kv get", "a", pairs, "/Value", json!("eA==")),
            ("kv get", "-recurse", pairs, "/0/Key", json!("a")),
            ("kv get", "-keys", r#"["a"]"#, "", json!(["a"])),
            ("catalog datacenters", "", r#"["dc1"]"#, "", json!(["dc1"])),
            ("catalog nodes", "", "[]", "", json!([])),
            ("catalog services", "", r#"{"web":["a"]}"#, "/web", json!(["a"])),
        ] {
            let mock = MockAgent::tcp(move |_| MockResponse::ok(body));
            let (status, output) = mock.run(command, &format!("-format=json {arguments}"));
            assert_eq!(status, 0, "{command}: {output}");
            let value: Value = serde_json::from_str(&output).unwrap();
            assert_eq!(value.pointer(pointer), Some(&expected), "{command}");
            let refused = "Unknown format \"xml\": expected pretty or json\n".to_owned();
            assert_eq!(mock.run(command, &format!("-format=xml {arguments}")), (1, refused));
        }
    }

    #[test]
    fn formats_sizes() {
        let cases = [
            (0, "0"),
            (1, "1B"),
            (1023, "1023B"),
            (1024, "1KB"),
            (1536, "1.5KB"),
            (134_145, "131KB"),
            (1 << 20, "1MB"),
            (5 << 40, "5TB"),
            (u64::MAX, "16777216TB"),
        ];
        for (size, text) in cases {
            assert_eq!(super::human_size(size), text, "{size}");
        }
    }
}
