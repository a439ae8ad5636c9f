//! `consul reload`.

use anyhow::Context as _;
use client::bodies::agent::{ReloadReport, UnregisteredDefinition};
use serde::Deserialize;
use serde_json::json;
use wording::labeled;

use crate::console::Console;
use crate::flags::{Parsed, Syntax};
use crate::outcome::{Failure, OK, Status};
use crate::{http, output};

pub(super) const SYNTAX: Syntax = Syntax {
    name: "reload",
    arguments: &[],
    summary: "Trigger the agent to reload its configuration",
    about: "Tell a running agent to reload its configuration files. Settings that need a restart are listed in its log. \
            If the new configuration is invalid, the agent keeps the old one.\n\n\
            Services and checks that the servers have not accepted are listed on standard error, each with the token \
            setting that it needs. The command fails if the servers have rejected one.",
    example: "consul reload",
    flags: &[output::FORMAT, http::AGENT, http::RPC],
};

pub(super) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let client = http::client_with_rpc_addr(parsed, console)?;
    let report = http::block_on(async {
        client.agent_reload_with_report().await.context("Error reloading")
    })?;
    let json = json!({"Reloaded": true, "Registration": report});
    output::report(parsed, console, "Configuration reload triggered", &json);
    let Some(report) = report.as_ref().and_then(|json| ReloadReport::deserialize(json).ok()) else {
        console
            .eprintln("The agent doesn't report which definitions are not registered; see its log");
        return Ok(OK);
    };
    list_unregistered(&report, console);
    if report.unregistered.iter().any(|it| it.error.is_some()) {
        return Err(Failure::from(labeled!(
            "the configuration is reloaded, but the servers have rejected some of its definitions"
        )));
    }
    Ok(OK)
}

fn list_unregistered(report: &ReloadReport, console: &mut Console<'_>) {
    for definition in &report.unregistered {
        let UnregisteredDefinition { kind, id, service_name, error, token_setting } = definition;
        let reason =
            error.as_deref().unwrap_or("no server has taken it yet; the agent keeps trying");
        let label = if error.is_some() { "Error" } else { "Warning" };
        console.eprintln(format_args!("{label}: {kind} {id:?} is not registered: {reason}"));
        let Some(setting) = token_setting else { continue };
        let subject = if service_name.is_empty() {
            "this node".to_owned()
        } else {
            format!("service {service_name:?}")
        };
        console.eprintln(match setting.strip_prefix("acl.tokens.") {
            Some(name) => format!(
                "  Set {setting} to a token that may write {subject}, or run: consul acl set-agent-token {name} TOKEN"
            ),
            None => format!("  Set {setting:?} in its definition to a token that may write {subject}"),
        });
    }
    if !report.complete {
        console.eprintln(
            "Warning: the servers have not answered yet, so definitions may not be registered; see the agent's log",
        );
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::consul;
    use crate::testing::mock_agent::{MockAgent, MockResponse};

    #[test]
    fn reports_an_invalid_configuration() {
        let mock = MockAgent::tcp(|_| MockResponse::status(500, "Config has invalid keys: x"));
        let flag = format!("-http-addr={}", mock.address);
        let printed = consul(&["reload", &flag], b"", &[]);
        assert_eq!(
            (printed.status, printed.text()),
            (1, "Error reloading: Config has invalid keys: x\n")
        );
        assert_eq!(mock.request_lines(), ["PUT /v1/agent/reload?report="]);
    }

    #[test]
    fn names_unregistered_definitions_and_their_token_settings() {
        let report = r#"{"Complete": false, "Unregistered": [
            {"Kind": "service", "ID": "web1", "ServiceName": "web", "Error": "Permission denied",
             "TokenSetting": "acl.tokens.config_file_service_registration"},
            {"Kind": "check", "ID": "disk", "ServiceName": "", "Error": "ACL not found", "TokenSetting": "token"},
            {"Kind": "service", "ID": "db", "ServiceName": "db", "Error": null, "TokenSetting": null}]}"#;
        let mock = MockAgent::tcp(move |_| MockResponse::ok(report));
        let printed = consul(&["reload", &format!("-http-addr={}", mock.address)], b"", &[]);
        assert_eq!(
            (printed.status, printed.stdout.as_str()),
            (1, "Configuration reload triggered\n")
        );
        for line in [
            "service \"web1\" is not registered: Permission denied\n  Set acl.tokens.config_file_service_registration to",
            "consul acl set-agent-token config_file_service_registration TOKEN",
            "ACL not found\n  Set \"token\" in its definition to a token that may write this node",
            "service \"db\" is not registered: no server has taken it yet",
            "the servers have not answered yet",
        ] {
            assert!(printed.stderr.contains(line), "{}", printed.stderr);
        }
    }

    #[test]
    fn reports_success() {
        let mock = MockAgent::tcp(|_| MockResponse::ok(""));
        let flag = format!("-http-addr={}", mock.address);
        let printed = consul(&["reload", &flag], b"", &[]);
        assert_eq!((printed.status, printed.text()), (0, "Configuration reload triggered\n"));
    }
}
