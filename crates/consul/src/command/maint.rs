//! `consul maint`.

use anyhow::{Context as _, Result};
use client::{Client, HealthCheck, Maintenance};
use serde_json::json;

use crate::console::Console;
use crate::flags::{Parsed, Syntax, flags};
use crate::outcome::{Failure, Status};
use crate::{http, output};

flags! {
    /// Flags of `maint`.
    struct MaintFlags {
        /// Enable maintenance mode.
        enable: bool,
        /// Disable maintenance mode.
        disable: bool,
        /// Reason for the maintenance, with -enable.
        reason: String as "text",
        /// ID of a service, instead of the whole node.
        service: String as "id",
    }
}

pub(super) const SYNTAX: Syntax = Syntax {
    name: "maint",
    arguments: &[],
    summary: "Control node or service maintenance mode",
    about: "Enable or disable maintenance mode for the agent's node or for one of its services. In maintenance mode a \
            critical check excludes it from DNS and from queries for healthy instances, even after a restart of the \
            agent. Without flags, list what is in maintenance mode and why.",
    example: "consul maint\nconsul maint -enable -reason=\"new disks\"\nconsul maint -disable -service=web-1",
    flags: &[MaintFlags::TABLE, output::FORMAT, http::AGENT],
};

pub(super) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let flags = MaintFlags::read(parsed);
    let (enable, disable) = (flags.enable, flags.disable);
    let (reason, service) = (&flags.reason, &flags.service);
    let change = match (enable, disable) {
        (true, true) => {
            let message = "Only one of -enable or -disable may be provided";
            return Err(Failure::usage(message));
        }
        (false, _) if !reason.is_empty() => {
            return Err(Failure::usage("Reason may only be provided with -enable"));
        }
        (false, false) if !service.is_empty() => {
            return Err(Failure::usage("Service requires either -enable or -disable"));
        }
        (true, false) => Some(Maintenance::Begin(reason)),
        (false, true) => Some(Maintenance::End),
        (false, false) => None,
    };
    let is_json = output::wants_json(parsed).map_err(Failure::usage)?;
    http::with_client(parsed, console, async |client, console| {
        let lines = match change {
            Some(change) => {
                let lines = set_maintenance(client, service, change).await?;
                let json = json!({"Enabled": enable, "ServiceID": service, "Reason": reason});
                if is_json { vec![output::to_json(&json)] } else { lines }
            }
            None => list_maintenance(client, is_json, console).await?,
        };
        lines.iter().for_each(|line| console.println(line));
        Ok(())
    })
}

/// Enables or disables maintenance mode and returns the lines to print.
async fn set_maintenance(
    client: &Client,
    service: &str,
    change: Maintenance<'_>,
) -> Result<Vec<String>> {
    let (doing, done) = match change {
        Maintenance::Begin(_) => ("enabling", "enabled"),
        Maintenance::End => ("disabling", "disabled"),
    };
    if service.is_empty() {
        let changed = client.agent_maintenance(change).await;
        changed.with_context(|| format!("Error {doing} node maintenance"))?;
        return Ok(vec![format!("Node maintenance is now {done}")]);
    }
    let changed = client.agent_service_maintenance(service, change).await;
    changed.with_context(|| format!("Error {doing} service maintenance"))?;
    Ok(vec![format!("Service maintenance is now {done} for {service:?}")])
}

/// Lists the node and the services in maintenance mode.
async fn list_maintenance(
    client: &Client,
    is_json: bool,
    console: &Console<'_>,
) -> Result<Vec<String>> {
    let checks = client.agent_checks().await.context("Error getting checks")?;
    let (mut lines, mut listed) = (Vec::new(), Vec::new());
    let mut entry = |kind: &str, name: String, check: &HealthCheck| {
        let reason = format!("  Reason: {}", console.escape(&check.notes));
        lines.extend([kind.to_owned(), name, reason, String::new()]);
        listed.push(check.clone());
    };
    for check in checks.values() {
        if check.check_id == "_node_maintenance" {
            entry("Node:", format!("  Name:   {}", console.escape(&check.node)), check);
        } else if check.check_id.starts_with("_service_maintenance:") {
            entry("Service:", format!("  ID:     {}", console.escape(&check.service_id)), check);
        }
    }
    Ok(if is_json { vec![output::to_json(&listed)] } else { lines })
}

#[cfg(test)]
mod tests {
    use crate::testing::mock_agent::{MockAgent, MockResponse};
    use crate::testing::{consul, on_terminal};

    /// Runs the command against a mock agent; returns exit status, output and request lines.
    fn maint(flags: &[&str], reply: &MockResponse) -> (u8, String, Vec<String>) {
        let reply = reply.clone();
        let mock = MockAgent::tcp(move |_| reply.clone());
        let address = format!("-http-addr={}", mock.address);
        let printed = consul(&[&["maint", &address], flags].concat(), b"", &[]);
        (printed.status, printed.text().to_owned(), mock.request_lines())
    }

    #[test]
    fn enables_and_disables_maintenance() {
        for (flags, received, output) in [
            (
                &["-enable"][..],
                "/v1/agent/maintenance?enable=true&reason=",
                "Node maintenance is now enabled\n",
            ),
            (
                &["-enable", "-reason=new disks"],
                "/v1/agent/maintenance?enable=true&reason=new+disks",
                "Node maintenance is now enabled\n",
            ),
            (
                &["-disable"],
                "/v1/agent/maintenance?enable=false",
                "Node maintenance is now disabled\n",
            ),
            (
                &["-enable", "-service=web 1", "-reason=x"],
                "/v1/agent/service/maintenance/web%201?enable=true&reason=x",
                "Service maintenance is now enabled for \"web 1\"\n",
            ),
            (
                &["-disable", "-service", "web"],
                "/v1/agent/service/maintenance/web?enable=false",
                "Service maintenance is now disabled for \"web\"\n",
            ),
        ] {
            let done = maint(flags, &MockResponse::ok(""));
            let expected = (0, output.to_owned(), vec![format!("PUT {received}")]);
            assert_eq!(done, expected, "{flags:?}");
        }
    }

    #[test]
    fn lists_node_and_services_in_maintenance() {
        let checks = r#"{
            "service:web":{"Node":"n1","CheckID":"service:web","Notes":"x","ServiceID":"web"},
            "_service_maintenance:web":{"Node":"n1","CheckID":"_service_maintenance:web","Notes":"a | b","ServiceID":"web"},
            "_node_maintenance":{"Node":"n1","CheckID":"_node_maintenance","Notes":"new disks","ServiceID":""}}"#;
        let (status, output, received) = maint(&[], &MockResponse::ok(checks));
        let expected = "\
Node:
  Name:   n1
  Reason: new disks

Service:
  ID:     web
  Reason: a | b

";
        assert_eq!((status, output.as_str()), (0, expected));
        assert_eq!(received, ["GET /v1/agent/checks"]);
        assert_eq!(maint(&[], &MockResponse::ok("{}")).1, "");
    }

    #[test]
    fn reasons_are_escaped() {
        let checks = r#"{"_node_maintenance":{"Node":"n1","CheckID":"_node_maintenance","Notes":"x\u001b[2J\n\nNode:\n  Name:   n2","ServiceID":""}}"#;
        let mock = MockAgent::tcp(move |_| MockResponse::ok(checks));
        let address = format!("-http-addr={}", mock.address);
        assert_eq!(
            on_terminal(&["maint", &address]),
            "Node:\n  Name:   n1\n  Reason: x\\x1b[2J\\n\\nNode:\\n  Name:   n2\n\n"
        );
        assert_eq!(
            consul(&["maint", &address], b"", &[]).stdout,
            on_terminal(&["maint", &address])
        );
    }

    #[test]
    fn invalid_flags_send_no_request() {
        for (flags, output) in [
            (&["-enable", "-disable"][..], "Only one of -enable or -disable may be provided\n"),
            (&["-disable", "-reason=x"], "Reason may only be provided with -enable\n"),
            (&["-reason=x"], "Reason may only be provided with -enable\n"),
            (&["-service=web"], "Service requires either -enable or -disable\n"),
        ] {
            let outcome = maint(flags, &MockResponse::ok(""));
            assert_eq!(outcome, (1, output.to_owned(), Vec::new()), "{flags:?}");
        }
    }

    #[test]
    fn reports_errors_of_the_agent() {
        let unknown = MockResponse::status(404, "No service registered with ID \"x\"");
        for (flags, beginning) in [
            (&["-enable"][..], "Error enabling node maintenance: "),
            (&["-disable"], "Error disabling node maintenance: "),
            (&["-enable", "-service=x"], "Error enabling service maintenance: "),
            (&["-disable", "-service=x"], "Error disabling service maintenance: "),
            (&[], "Error getting checks: "),
        ] {
            let (status, output, _) = maint(flags, &unknown);
            let expected = format!("{beginning}No service registered with ID \"x\"\n");
            assert_eq!((status, output), (1, expected), "{flags:?}");
        }
    }
}
