//! Names a missing token, a wrong scheme or a missing certificate as the cause of a command's outcome.

use crate::console::Console;
use crate::flags::Syntax;

/// Words of the HTTP and TLS libraries, with the flags that mend their cause.
const REMEDIES: &[(&[&str], &str)] = &[
    (
        &["invalid HTTP version"],
        "The agent may speak HTTPS on this port: begin -http-addr or CONSUL_HTTP_ADDR with https://",
    ),
    (
        &["doesn't speak TLS"],
        "Begin -http-addr or CONSUL_HTTP_ADDR with http://, or name the agent's HTTPS port, usually 8501",
    ),
    (&["which is neither among"], "Name the agent's authority with -ca-file or CONSUL_CACERT"),
    (
        &["not valid for"],
        "Name one of the certificate's names with -tls-server-name or CONSUL_TLS_SERVER_NAME",
    ),
    (
        &["close_notify"],
        "A server or the agent has closed the connection; the agent's log says if its node was revoked",
    ),
    (
        &["CertificateRequired", "requires a certificate"],
        "Show a certificate with -client-cert and -client-key",
    ),
];

/// Prints the flag that mends an error of the connection to the agent, if there is one.
pub(super) fn about_connection(error: &str, console: &mut Console<'_>) {
    let is_about_agent = console.client.is_some() && error.contains("/v1/");
    let remedy = REMEDIES.iter().find(|(words, _)| words.iter().any(|it| error.contains(it)));
    if let Some((_, remedy)) = remedy.filter(|_| is_about_agent) {
        console.eprintln(remedy);
    }
}

/// Says that the command had no token, if ACLs have denied it or hidden results.
pub(super) fn about_token(syntax: &Syntax, console: &mut Console<'_>) {
    // These are meant to run without one.
    let needs_token = !["login", "acl bootstrap"].contains(&syntax.name);
    if console.client.take().is_some_and(|it| it.has_lacked_token()) && needs_token {
        console.eprintln("No ACL token was given, and access control denies or hides results: set CONSUL_HTTP_TOKEN, or use -token-file");
    }
}
