//! `consul event`.

use anyhow::{Context as _, Result};
use bytes::Bytes;
use client::NewEvent;
use serde_json::json;

use crate::console::Console;
use crate::events::{FILTERS, check_filters, filters, locate_agent};
use crate::flags::{Argument, Parsed, Syntax, flags};
use crate::outcome::{Failure, Status};
use crate::{http, output};

flags! {
    /// Flags of `event`.
    struct EventFlags {
        /// Name of the event. Required.
        name: String as "name",
    }
}

pub(super) const SYNTAX: Syntax = Syntax {
    name: "event",
    arguments: &[Argument::text("[PAYLOAD]")],
    summary: "Fire a new event",
    about: "Fire a user event: a short message to the agents of a datacenter, or to those that match the filters. \
            Events spread by gossip within about a second; their order and their delivery aren't guaranteed. Name, \
            payload and filters can have about 430 bytes in total. To react to events, use a watch of type event.",
    example: "consul event -name=deploy -service=web v2",
    flags: &[EventFlags::TABLE, FILTERS, output::FORMAT, http::DATACENTER, http::AGENT],
};

pub(super) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let EventFlags { name } = EventFlags::read(parsed);
    if name.is_empty() {
        return Err(Failure::usage("Event name must be specified"));
    }
    let payload = match parsed.arguments.as_slice() {
        [] => Bytes::new(),
        [payload] => Bytes::from(payload.clone()),
        _ => return Err(Failure::usage("Too many command line arguments.")),
    };
    check_filters(parsed).map_err(Failure::usage)?;
    let event = NewEvent { name, payload, ..filters(parsed) };
    let options = http::write_options(parsed);
    http::with_client(parsed, console, async |client, console| {
        locate_agent(client).await?;
        let id = client.event_fire(&event, &options).await.context("Error firing event")?;
        output::report(parsed, console, format!("Event ID: {id}"), &json!({"ID": id}));
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use crate::testing::consul;
    use crate::testing::mock_agent::{MockAgent, MockResponse, ReceivedRequest};

    const SELF: &str = r#"{"Config":{"NodeName":"n1","Datacenter":"dc1"}}"#;

    /// Runs the command against a mock agent; returns exit status, output and requests.
    fn event(arguments: &[&str], fired: &MockResponse) -> (u8, String, Vec<ReceivedRequest>) {
        let fired = fired.clone();
        let mock = MockAgent::tcp(move |received| match received.line.as_str() {
            "GET /v1/agent/self" => MockResponse::ok(SELF),
            _ => fired.clone(),
        });
        let address = format!("-http-addr={}", mock.address);
        let printed = consul(&[&["event", &address], arguments].concat(), b"", &[]);
        (printed.status, printed.text().to_owned(), mock.requests())
    }

    #[test]
    fn fires() {
        let fired = MockResponse::ok(
            r#"{"ID":"b54fe110-7af5-cafc-d1fb-afc8ba432b1c","Name":"deploy","Payload":null,"New":1}"#,
        );
        for (arguments, line, payload) in [
            (&["-name=deploy"][..], "PUT /v1/event/fire/deploy", ""),
            (&["-name", "a b", "v 2"], "PUT /v1/event/fire/a%20b", "v 2"),
            (
                &["-name=x", "-node=^n[12]", "-service=web", "-tag=v1|v2", "-datacenter=dc2", ""],
                "PUT /v1/event/fire/x?dc=dc2&node=%5En%5B12%5D&service=web&tag=v1%7Cv2",
                "",
            ),
        ] {
            let (status, output, received) = event(arguments, &fired);
            let expected = "Event ID: b54fe110-7af5-cafc-d1fb-afc8ba432b1c\n";
            assert_eq!((status, output.as_str()), (0, expected), "{arguments:?}");
            assert_eq!(received[1].line, line);
            assert_eq!(received[1].body, payload.as_bytes());
        }
    }

    #[test]
    fn invalid_arguments_send_no_request() {
        for (arguments, expected) in [
            (&[][..], "Event name must be specified\n"),
            (&["-name=x", "a", "b"], "Too many command line arguments.\n"),
            (
                &["-name=x", "-node=("],
                "Failed to compile node filter regexp: error parsing regexp: missing closing ): `(`\n",
            ),
            (
                &["-name=x", "-service=*"],
                "Failed to compile service filter regexp: error parsing regexp: missing argument to repetition operator: `*`\n",
            ),
            (
                &["-name=x", "-service=web", "-tag=["],
                "Failed to compile tag filter regexp: error parsing regexp: missing closing ]: `[`\n",
            ),
            (&["-name=x", "-tag=v1"], "Cannot provide tag filter without service filter.\n"),
        ] {
            let (status, output, received) = event(arguments, &MockResponse::ok(""));
            assert_eq!((status, received.len()), (1, 0), "{arguments:?}");
            assert_eq!(output, expected, "{arguments:?}");
        }
    }

    #[test]
    fn reports_rejected_events() {
        let large = MockResponse::status(500, "user event exceeds limit of 512 bytes");
        let (status, output, _) = event(&["-name=x", "large"], &large);
        let expected = "Error firing event: user event exceeds limit of 512 bytes\n";
        assert_eq!((status, output.as_str()), (1, expected));

        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        drop(listener);
        let flag = format!("-http-addr={address}");
        let printed = consul(&["event", &flag, "-name=x"], b"", &[]);
        let expected = format!("Error querying Consul agent: Get http://{address}/v1/agent/self: ");
        assert!(printed.error().starts_with(&expected), "{printed:?}");
        assert_eq!(printed.status, 1);
    }
}
