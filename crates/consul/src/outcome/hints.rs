//! Names a missing agent, token or certificate, or a wrong scheme, as the cause of a command's outcome.

use client::{Client, ConnectionFault, Error};
use model::NeededOption;
use telemetry::escape;
use wording::cause;

use crate::console::Console;
use crate::flags::Syntax;
use crate::service_env;

/// What to do if nothing listens at the agent's address.
pub(crate) const NO_AGENT: &str = "No agent listens there. Start one, for a trial with 'consul agent -dev', or name a \
    running one with -http-addr or CONSUL_HTTP_ADDR";

/// What to do if the servers don't know the token.
pub(crate) const UNKNOWN_TOKEN: &str = "The token is unknown: it may have expired or been deleted. Check -token, \
    -token-file or CONSUL_HTTP_TOKEN";

/// Returns a refusal of the servers as printable text, with the flag that lifts it if there is one.
pub(crate) fn refusal(text: &str) -> String {
    let (condition, option) = NeededOption::of_refusal(text);
    let advice = match option {
        Some(NeededOption::Foreign) => "\nTo restore it anyway, add -foreign.",
        Some(NeededOption::NoUndo) => "\nTo go on without an undo, add -no-undo.",
        None => "",
    };
    format!("{}{advice}", escape::field(condition))
}

/// Returns whether a request has failed because the servers don't know its token.
pub(crate) fn is_unknown_token(error: &anyhow::Error) -> bool {
    cause::client_error(error).is_some_and(|it| {
        cause::is_acl_not_found(it) && !it.to_string().contains(model::NOT_BOOTSTRAPPED)
    })
}

/// What to do if the agent denies a token because no server tells it the token's rules.
const UNRESOLVED_TOKEN: &str = "No server could check the token, so its permissions are not the cause. Repeat the \
    command when the servers answer again; see 'consul status'. Until then, only the token in acl.tokens.agent_recovery manages this agent. \
    If the servers have moved, run 'consul join' on a server, with this agent's address";

/// Prints the remedy for a denied token, unless the message has advice of its own.
pub(super) fn about_denial(error: &anyhow::Error, console: &mut Console<'_>) {
    let message = format!("{error:#}");
    if !cause::client_error(error).is_some_and(cause::is_permission_denied)
        || console.client.as_ref().is_none_or(Client::has_lacked_token)
        || message.contains('\n')
    {
        return;
    }
    if message.contains(", and acl_down_policy is ") {
        console.eprintln(UNRESOLVED_TOKEN);
    } else if is_about_rights(&message) {
        console.eprintln(
            "The token lacks that permission: its policies don't grant it, or one denies it. Change them, or use another token",
        );
    }
}

/// Returns whether other policies would mend a denial. That of a second bootstrap, for example, names another reason.
fn is_about_rights(message: &str) -> bool {
    match message.split_once("Permission denied: ") {
        // The second wording is HashiCorp's.
        Some((_, reason)) => reason.starts_with("requires ") || reason.contains("lacks permission"),
        None => true,
    }
}

/// Returns what to do if nothing listens at the client's address.
fn no_listener(client: Option<&Client>) -> String {
    match client.and_then(Client::implied_port) {
        Some(port) => format!(
            "The address has no port, so {port} was tried. Add the agent's port to -http-addr or CONSUL_HTTP_ADDR: \
             usually 8500, or 8501 for HTTPS"
        ),
        None => NO_AGENT.to_owned(),
    }
}

/// Prints what mends the connection to the agent, if the command has failed for it.
///
/// A client from the snapshot agent's files is not the command's, since the flags don't apply to it.
pub(super) fn about_connection(error: &anyhow::Error, console: &mut Console<'_>) {
    if !matches!(cause::client_error(error), Some(Error::Request { .. } | Error::Login { .. })) {
        return;
    }
    let remedy = match console.client.as_ref().and_then(Client::connection_fault) {
        Some(ConnectionFault::NoListener) => &no_listener(console.client.as_ref()),
        Some(ConnectionFault::NotHttp) => {
            "The agent may speak HTTPS on this port: begin -http-addr or CONSUL_HTTP_ADDR with https://"
        }
        Some(ConnectionFault::NotTls) => {
            "Begin -http-addr or CONSUL_HTTP_ADDR with http://, or name the agent's HTTPS port, usually 8501"
        }
        Some(ConnectionFault::UnknownAuthority) => {
            "Name the agent's authority with -ca-file or CONSUL_CACERT"
        }
        Some(ConnectionFault::WrongName) => {
            "Name one of the certificate's names with -tls-server-name or CONSUL_TLS_SERVER_NAME"
        }
        Some(ConnectionFault::NoCertificate) => {
            "Show a certificate with -client-cert and -client-key"
        }
        Some(ConnectionFault::CutOff) => {
            "A server or the agent has closed the connection; the agent's log says if its node was revoked"
        }
        _ => return,
    };
    console.eprintln(remedy);
}

/// Says at the end of a command that it had no token, or that ACLs have hidden results.
pub(crate) fn about_token(syntax: &Syntax, console: &mut Console<'_>) {
    // These are meant to run without one.
    if !["login", "acl bootstrap"].contains(&syntax.name) {
        about_acls(console);
    }
    console.client = None;
}

/// Says after the failure of a command that can use stores that the service's file has given it no credentials.
pub(crate) fn about_service_env(syntax: &Syntax, failure: &str, console: &mut Console<'_>) {
    let store_flags = ["identity", "encrypt-to", "aws-s3-bucket"];
    if !store_flags.into_iter().any(|name| syntax.find(name).is_some()) {
        return;
    }
    // An agent gets the variables from its unit, and must not run as root.
    let is_missed =
        !syntax.name.ends_with("agent") && service_env::is_missed(&console.env, failure);
    if let Some(fault) = service_env::fault(service_env::CONFIG_DIR.as_ref(), is_missed) {
        console.eprintln(format_args!("Warning: the service's credentials were not used: {fault}"));
    }
}

/// Says what the responses so far have told about access control, unless it was said. A command that runs long calls it earlier.
pub(crate) fn about_acls(console: &mut Console<'_>) {
    if let Some(notice) = console.client.as_ref().and_then(|it| it.acl_notices().take()) {
        console.eprintln(acl_hint(notice));
    }
}

/// Returns the line for a notice of the client.
pub(crate) fn acl_hint(notice: client::AclNotice) -> &'static str {
    match notice {
        client::AclNotice::NoToken => {
            "No ACL token was given, and access control denies or hides results: set CONSUL_HTTP_TOKEN, or use -token-file"
        }
        client::AclNotice::EmptyWithoutToken => {
            "No ACL token was given, so access control may hide results: set CONSUL_HTTP_TOKEN, or use -token-file"
        }
        _ => {
            "Access control hides what this ACL token may not read, so the results may be incomplete"
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_port_is_named() {
        for (address, expected) in [
            ("127.0.0.11", "no port, so 80 "),
            ("https://[::1]/a:b", "no port, so 443 "),
            ("127.0.0.11:8500", NO_AGENT),
            ("[::1]:8500", NO_AGENT),
            ("unix:///a", NO_AGENT),
        ] {
            let config =
                client::Config { address: address.parse().unwrap(), ..client::Config::default() };
            let hint = no_listener(Some(&Client::new(config).unwrap()));
            assert!(hint.contains(expected), "{address}: {hint}");
        }
    }

    #[test]
    fn a_denial_without_servers_does_not_blame_the_token() {
        use crate::testing::mock_agent::{MockAgent, MockResponse};

        let outage = "Permission denied: the token cannot be resolved (No known Consul servers), and \
                      acl_down_policy is \"extend-cache\"";
        for (body, is_outage) in [(outage, true), ("Permission denied", false)] {
            let mock = MockAgent::tcp(move |_| MockResponse::status(403, body));
            let (_, text) = mock.run("acl set-agent-token", "-token=t dns secret");
            assert_eq!(text.contains(UNRESOLVED_TOKEN), is_outage, "{text}");
            assert_eq!(text.contains("lacks that permission"), !is_outage, "{text}");
        }
    }

    #[test]
    fn hidden_results_are_told_from_empty_ones() {
        use client::AclNotice::{EmptyWithoutToken, Filtered, NoToken};

        use crate::testing::mock_agent::{MockAgent, MockResponse};

        type Headers = &'static [(&'static str, &'static str)];
        const FILTERED: Headers = &[("X-Consul-Results-Filtered-By-ACLs", "true")];
        const DENY: Headers = &[("X-Consul-Default-Acl-Policy", "deny"), ("X-Consul-Index", "1")];
        const ALLOW: Headers = &[("X-Consul-Default-Acl-Policy", "allow")];
        for (line, status, headers, body, notice) in [
            ("catalog services", 200, FILTERED, "{}", Some(NoToken)),
            ("catalog services -token=t", 200, FILTERED, r#"{"web":[]}"#, Some(Filtered)),
            ("kv export -allow-partial -token=t", 404, FILTERED, "", Some(Filtered)),
            ("watch -type=nodes -token=t", 200, FILTERED, "[]", Some(Filtered)),
            ("watch -type=event", 200, DENY, "[]", Some(EmptyWithoutToken)),
            ("kv get -recurse", 404, DENY, "", Some(EmptyWithoutToken)),
            ("catalog services", 200, DENY, r#"{"web":[]}"#, None),
            ("catalog services -token=t", 200, DENY, "{}", None),
            ("catalog services", 200, ALLOW, "{}", None),
        ] {
            let run = |headers: Headers| {
                let mock = MockAgent::tcp(move |_| MockResponse {
                    headers,
                    ..MockResponse::status(status, body)
                });
                let words = Vec::from_iter(line.split(' '));
                crate::testing::consul(&words, b"", &[("CONSUL_HTTP_ADDR", &mock.address)])
            };
            let (told, mut expected) = (run(headers), run(&[]));
            expected.stderr.extend(notice.map(|it| format!("{}\n", acl_hint(it))));
            assert_eq!(told, expected, "{line} {headers:?}");
        }
    }

    #[test]
    fn only_a_missing_permission_is_blamed_on_the_policies() {
        assert!(is_about_rights("403 (Permission denied)"));
        assert!(is_about_rights("403 (Permission denied: requires read on the acl)"));
        assert!(!is_about_rights("403 (Permission denied: the token doesn't come from a login)"));
    }
}
