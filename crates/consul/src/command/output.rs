//! The flag `-format`, output as JSON, and the choice between the layouts of Consul 0.7 and of a current one.

use anyhow::{Result, anyhow};
use client::Client;
use model::BehaviorChange;
use serde::Serialize;

use crate::console::Console;
use crate::flags::{Flag, Parsed, flags};

flags! {
    /// Flag for the output format.
    struct FormatFlag {
        /// Output format: pretty or json.
        format: String as "format" = "pretty",
    }
}

pub(super) const FORMAT: &[Flag] = FormatFlag::TABLE;

pub(super) fn wants_json(parsed: &Parsed) -> Result<bool> {
    is_json(&FormatFlag::read(parsed).format)
}

/// Returns whether the name of a format is that of JSON.
pub(super) fn is_json(format: &str) -> Result<bool> {
    match format {
        "json" => Ok(true),
        "pretty" | "text" => Ok(false),
        other => Err(anyhow!("Unknown format {other:?}: expected pretty or json")),
    }
}

/// Returns whether to print what a current Consul prints. Call it after a response of the agent, which decides that.
pub(super) fn is_current(client: &Client) -> bool {
    client.behavior_version().has(BehaviorChange::CommandOutput)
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

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::command::mock_agent::{MockAgent, MockResponse};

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
