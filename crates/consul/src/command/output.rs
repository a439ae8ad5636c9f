//! The flag `-format`, and output as JSON.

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

pub(super) const FORMAT: &[Flag] = FormatFlag::TABLE;
pub(super) const ONLY_JSON: &[Flag] = OnlyJsonFlag::TABLE;

/// Checks `-format` before a command runs, so that a typo doesn't lose the result of a write.
pub(super) fn check(syntax: &Syntax, parsed: &Parsed) -> Result<()> {
    if syntax.find("format").is_some_and(|flag| flag.value() == Value::Text("json")) {
        let OnlyJsonFlag { format } = OnlyJsonFlag::read(parsed);
        ensure!(format == "json", "Unknown format {format:?}: this command prints only json");
    }
    wants_json(parsed).map(drop)
}

/// Like [`wants_json`], after [`check`].
pub(super) fn json_is_chosen(parsed: &Parsed) -> bool {
    wants_json(parsed).unwrap_or_default()
}

pub(super) fn wants_json(parsed: &Parsed) -> Result<bool> {
    match FormatFlag::read(parsed).format.as_str() {
        "json" => Ok(true),
        "pretty" | "text" => Ok(false),
        other => Err(anyhow!("Unknown format {other:?}: expected pretty or json")),
    }
}

/// Prints a value as indented JSON.
pub(super) fn print_json(console: &mut Console<'_>, value: &impl Serialize) {
    console.println(to_json(value));
}

pub(super) fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string_pretty(value).expect("the keys of all maps are strings")
}

/// Prints a result as JSON or with `pretty`, as `-format` says.
pub(super) fn print<T: Serialize>(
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
pub(super) fn report(
    parsed: &Parsed,
    console: &mut Console<'_>,
    text: impl Display,
    json: &serde_json::Value,
) {
    say(parsed, console, text);
    conclude(parsed, console, json);
}

/// Prints a line of the result, unless that is printed as JSON.
pub(super) fn say(parsed: &Parsed, console: &mut Console<'_>, text: impl Display) {
    if !json_is_chosen(parsed) {
        console.println(text);
    }
}

/// Prints the result as JSON, if `-format` says so.
pub(super) fn conclude(parsed: &Parsed, console: &mut Console<'_>, json: &serde_json::Value) {
    if json_is_chosen(parsed) {
        print_json(console, json);
    }
}

/// Runs steps that tell the operator what to do. Beside a result in JSON, they print that to standard error.
pub(super) fn with_instructions<T>(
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

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::command::Command;
    use crate::command::mock_agent::{MockAgent, MockResponse};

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
            "setup init",
            "setup join",
            "setup restore",
            "snapshot agent",
        ];
        for syntax in Command::ALL.iter().map(|command| command.syntax()) {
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
            ("join-token revoke", id, "true", "/ID", json!(id)),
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
}
