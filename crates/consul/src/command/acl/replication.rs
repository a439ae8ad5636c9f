//! `consul acl replication`.

use anyhow::Context as _;
use client::AclReplication;
use serde_json::json;

use crate::console::Console;
use crate::flags::{Parsed, Syntax, flags};
use crate::outcome::{Failure, Status};
use crate::{http, output};

flags! {
    /// Flags of `acl replication`.
    struct ReplicationFlags {
        /// Delete the retained tokens. Requires a management token.
        accept_loss: bool,
    }
}

pub(crate) const SYNTAX: Syntax = Syntax {
    name: "acl replication",
    arguments: &[],
    summary: "Show the status of ACL replication, or accept a loss of tokens",
    about: "Show the status of a datacenter's replica of the ACL tokens. If the ACL datacenter is rebuilt or restored \
            without its tokens, the replica retains them until they are restored there or you accept their loss.",
    example: "consul acl replication -datacenter=dc2\nconsul acl replication -accept-loss -datacenter=dc2",
    flags: &[ReplicationFlags::TABLE, output::FORMAT, http::DATACENTER, http::AGENT],
};

pub(crate) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    // Flags after an argument are not parsed, and a lost -datacenter would delete in the wrong place.
    if let Some(argument) = parsed.arguments.first() {
        return Err(Failure::new(format!(
            "Unexpected argument {argument:?}: this command takes only flags"
        )));
    }
    let options = http::write_options(parsed);
    http::with_client(parsed, console, async |client, console| {
        let status = client.acl_replication(&options.datacenter).await;
        let status = status.context("Error reading the replication status")?;
        if ReplicationFlags::read(parsed).accept_loss {
            client
                .acl_replication_accept_loss(&options)
                .await
                .context("Error accepting the loss")?;
            let text = format!("Deleted {} retained token(s)", status.retained_tokens);
            output::report(parsed, console, text, &json!({"Deleted": status.retained_tokens}));
        } else {
            let json = json!(status);
            output::report(parsed, console, describe(status).join("\n"), &json);
        }
        Ok(())
    })
}

fn describe(status: AclReplication) -> Vec<String> {
    if !status.enabled {
        return vec!["ACL replication is not enabled in this datacenter".to_owned()];
    }
    let time = |time: String| if time.starts_with("0001-") { "never".to_owned() } else { time };
    let rows = [
        ("Source", status.source_datacenter),
        ("Running", status.running.to_string()),
        ("Replicated index", status.replicated_index.to_string()),
        ("Retained tokens", status.retained_tokens.to_string()),
        ("Last success", time(status.last_success)),
        ("Last error", time(status.last_error)),
        ("Cause", status.last_error_message),
    ];
    let rows = rows.into_iter().filter(|(_, value)| !value.is_empty());
    rows.map(|(name, value)| format!("{name:18}{}", telemetry::escape::field(&value))).collect()
}

#[cfg(test)]
mod tests {
    use crate::testing::consul;
    use crate::testing::mock_agent::{MockAgent, MockResponse};

    #[test]
    fn deletes_only_with_the_flag() {
        const STATUS: &str = r#"{"Enabled":true,"Running":true,"SourceDatacenter":"dc1","ReplicatedIndex":7,
            "LastSuccess":"0001-01-01T00:00:00Z","LastError":"2016-11-24T15:06:40Z","LastErrorMessage":"why","RetainedTokens":3}"#;
        let table = "\
Source            dc1
Running           true
Replicated index  7
Retained tokens   3
Last success      never
Last error        2016-11-24T15:06:40Z
Cause             why\n";
        let requests =
            ["GET /v1/acl/replication?dc=dc2", "PUT /v1/acl/replication/accept-loss?dc=dc2"];
        for (words, status, output, sent) in [
            (&[][..], 0, table, 1),
            (&["-accept-loss"], 0, "Deleted 3 retained token(s)\n", 2),
            (
                &["-accept-loss", "x"],
                1,
                "Unexpected argument \"x\": this command takes only flags\n",
                0,
            ),
        ] {
            let mock = MockAgent::tcp(|_| MockResponse::ok(STATUS));
            let flag = format!("-http-addr={}", mock.address);
            let line = [&["acl", "replication", &flag, "-datacenter=dc2"], words].concat();
            let printed = consul(&line, b"", &[]);
            assert_eq!((printed.status, printed.text()), (status, output));
            assert_eq!(mock.request_lines(), requests[..sent]);
        }
    }
}
