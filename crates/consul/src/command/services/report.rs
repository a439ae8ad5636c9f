//! What `consul services` says about a change that the agent has made, and the servers have not accepted.

use anyhow::{Result, bail};
use client::bodies::agent::ServiceReport;
use serde_json::Value as Json;
use telemetry::escape;

use crate::console::Console;

/// Decodes the response to `?report`. HashiCorp's agents send none.
fn read(response: Option<Json>) -> Option<ServiceReport> {
    serde_json::from_value(response?).ok()
}

/// Fails if the servers have rejected the change, and warns if none has answered yet.
fn judge(
    report: &ServiceReport,
    service: &str,
    change: &str,
    console: &mut Console<'_>,
) -> Result<()> {
    match &report.error {
            _ if report.accepted => {}
            Some(reason) => bail!(
                "the servers have rejected it, so it is {change} only at the agent: {}",
                escape::field(reason)
            ),
            None => console.eprintln(format_args!(
                "Warning: service {service:?} is {change} at the agent, but not in the catalog: no server has taken it \
             yet; the agent keeps trying"
            )),
        }
    Ok(())
}

pub(super) fn of_registration(
    response: Option<Json>,
    name: &str,
    has_check_flags: bool,
    console: &mut Console<'_>,
) -> Result<()> {
    match read(response) {
        Some(report) => return judge(&report, name, "registered", console),
        None if has_check_flags => console.eprintln(
            "Warning: the agent can't reset a check. If this one had another target before, it keeps that status until its next result.",
        ),
        None => {}
    }
    Ok(())
}

pub(super) fn of_deregistration(
    response: Option<Json>,
    id: &str,
    console: &mut Console<'_>,
) -> Result<()> {
    read(response).map_or(Ok(()), |report| judge(&report, id, "deregistered", console))
}

#[cfg(test)]
mod tests {
    use crate::testing::consul;
    use crate::testing::mock_agent::{MockAgent, MockResponse};

    #[test]
    fn a_rejected_change_fails_and_a_pending_one_gets_a_warning() {
        for (body, warning) in [
            (r#"{"Accepted":false,"Error":"ACL not found"}"#, "only at the agent: ACL not found"),
            (r#"{"Accepted":false,"Error":null}"#, "the agent keeps trying"),
            (r#"{"Accepted":true,"Error":null}"#, ""),
            ("", ""),
        ] {
            let mock = MockAgent::tcp(move |_| MockResponse::ok(body));
            let address = format!("-http-addr={}", mock.address);
            for (verb, flag, result) in [
                ("register", "-name=web", "Registered service: web\n"),
                ("deregister", "-id=web", "Deregistered service: web\n"),
            ] {
                let printed = consul(&["services", verb, &address, flag], b"", &[]);
                let expected = if body.contains("ACL") { (1, "") } else { (0, result) };
                assert_eq!((printed.status, printed.stdout.as_str()), expected);
                assert!(printed.stderr.contains(warning), "{printed:?}");
                assert_eq!(printed.stderr.is_empty(), warning.is_empty(), "{printed:?}");
            }
            assert_eq!(mock.request_lines()[0], "PUT /v1/agent/service/register?report=");
        }
    }

    #[test]
    fn a_check_of_flags_is_reset_unless_the_agent_is_of_hashicorp() {
        for body in [r#"{"Accepted":true,"Error":null}"#, ""] {
            let mock = MockAgent::tcp(move |_| MockResponse::ok(body));
            let address = format!("-http-addr={}", mock.address);
            let printed = consul(
                &["services", "register", &address, "-name=web", "-check-tcp=h:1"],
                b"",
                &[],
            );
            assert_eq!(
                (printed.status, printed.stderr.contains("can't reset")),
                (0, body.is_empty())
            );
            assert!(mock.request_lines()[0].contains("reset-changed-checks="));
        }
    }
}
